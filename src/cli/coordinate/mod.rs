//! The subcommands with which scripts on several machines coordinate: `keelfs lock` runs a command under a lock,
//! `keelfs watch` reports changes, and `keelfs txn` changes or reads several files in one step.
//!
//! They translate between the command line and [`Client`](keelfs_client::Client).

pub mod lock;
pub mod txn;
pub mod watch;
