//! The metrics, the status page, and the verdict of `keelfs status`.

mod false_health;
pub mod metrics;
mod page;
mod problems;
mod verdict;
