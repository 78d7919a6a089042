//! `keelfs lock`, `keelfs watch` and `keelfs txn`. They translate between the command line and
//! [`Client`](crate::client::Client).

mod job;
pub mod lock;
pub mod txn;
pub mod watch;
