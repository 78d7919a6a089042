//! The metrics, the status page, and the verdict of `keelfs status`.

pub mod metrics;
mod page;
mod problems;
mod verdict;
