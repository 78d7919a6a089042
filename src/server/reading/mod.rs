//! Queries and reads from the state of this node.

mod files;
mod pieces;
mod queries;
mod reader;
mod views;

pub(crate) use reader::{ReadOptions, Reader, no_dependencies};
