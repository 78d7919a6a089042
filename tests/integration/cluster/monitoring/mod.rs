//! The metrics and the status page.

pub mod metrics;
mod page;
