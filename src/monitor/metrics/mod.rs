//! The metrics of a node and of a mount, in the text format of Prometheus.
//!
//! Counting happens where the work is done ([`keelfs_base::telemetry::timings`]). All other values are read when
//! somebody asks.
//!
//! Decision: there are no labels for paths, users or clients, because Prometheus keeps a series for each value of a
//! label. Such details are in the messages of the process, or in `keelfs status`.

mod backups;
mod mount;
mod network;
mod node;
mod own_mount;
mod process;
mod snapshots;
mod storage;
mod text;
mod upkeep;

pub use mount::mount_metrics;
pub use node::NodeMetrics;
pub use own_mount::{MOUNT_IS_SILENT, MountProcess, OwnMount, report_own_mount};
pub use storage::StorageFault;

use axum::Router;
use axum::http::header::CONTENT_TYPE;
use axum::routing::get;
use prometheus_client::encoding::prometheus_text;

/// `/metrics`, with this text.
pub fn route(text: impl Fn() -> String + Clone + Send + Sync + 'static) -> Router {
    let answer = async move || ([(CONTENT_TYPE, prometheus_text::CONTENT_TYPE)], text());
    Router::new().route("/metrics", get(answer))
}
