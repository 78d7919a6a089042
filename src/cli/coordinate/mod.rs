//! `keelfs lock`, `keelfs watch` and `keelfs txn`. They translate between the command line and
//! [`Client`](crate::client::Client).

mod deadline;
pub mod guard;
mod job;
pub mod lock;
mod processes;
pub mod txn;
pub mod watch;
