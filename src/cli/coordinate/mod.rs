//! `keelfs lock`, `keelfs watch` and `keelfs txn`. They translate between the command line and
//! [`Client`](crate::client::Client).

pub mod lock;
pub mod txn;
pub mod watch;
