//! Queries and reads from the state of this node.
//!
//! `reader` defines the [`Reader`], and gets a state that is as fresh as the client demands. `queries` answers a query
//! from that state. A read of a file has two steps: `files` asks the state where the bytes are, and `pieces` reads them
//! from the log. `views` keeps a state for a backup, and answers from it.

mod files;
mod pieces;
mod queries;
mod reader;
mod views;

pub(crate) use reader::{ReadOptions, Reader, no_dependencies};
