//! What programs and people see of a running node or mount, over HTTP.
//!
//! | file | contents |
//! |---|---|
//! | `server` | the HTTP server, for any routes |
//! | `access` | who may use it |
//! | `notice` | how a machine announces its shutdown |
//! | `silence` | which clients are dead, or hang |
//! | `metrics` | the metrics, for Prometheus |
//! | `health` | the state of all nodes, and what it means |
//! | `page` | the status page |
//!
//! Deliberately absent: changes. Everything here is read-only.

mod access;
pub mod health;
pub mod metrics;
pub(crate) mod notice;
pub mod page;
mod server;
mod silence;

pub use server::{Options, Server};
