//! The connection to a running cluster: which nodes this process contacts, with which certificate, and for how long.
//!
//! A subcommand builds one [`Remote`] from its flags or the machine's settings, and asks everything through it. The
//! time limit counts from the creation of the `Remote`, so the requests of a subcommand share it.

mod connection;
mod health;
mod membership;
mod single_node;
mod tree;

pub use connection::{DEFAULT_DIR, Remote};
pub use tree::all_sessions;
