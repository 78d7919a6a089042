//! What programs and people see of a running node or mount: metrics, problems, and the status page.
//!
//! A node only reports facts, as metrics. Whoever wants a verdict collects the metrics of all nodes, and judges them.
//! For example, node 2 reports `keelfs_disk_hangs 1`. Prometheus raises an alert from that line, and `keelfs status`
//! and the status page derive the problem `disk-hangs` from the same line.
//!
//! | file | contents |
//! |---|---|
//! | `server` | the HTTP server, for any routes |
//! | `access` | who may use it |
//! | `intent` | how a machine announces its shutdown |
//! | `silence` | which clients are dead, or hang |
//! | `names`, `label` | the names and labels of the metrics that `health` reads |
//! | `metrics` | the metrics, for Prometheus |
//! | `health` | the state of all nodes, and what it means |
//! | `page` | the status page |
//!
//! Deliberately absent: changes. Everything here is read-only.

mod access;
pub mod health;
pub mod intent;
mod label;
pub mod metrics;
mod names;
pub mod page;
mod server;
mod silence;

pub use server::{Options, Server};

/// The version of this build; in the profile `dist` with the commit.
pub const VERSION: &str = env!("KEELFS_VERSION");
