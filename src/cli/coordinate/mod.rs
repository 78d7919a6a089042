//! The subcommands with which scripts on several machines coordinate.

pub mod lock;
pub mod txn;
pub mod watch;
