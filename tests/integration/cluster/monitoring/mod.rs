//! The metrics and the status page.

mod metrics;
mod page;
