//! The subcommands that report on a cluster, and change nothing.

pub mod bench;
pub mod check;
pub mod doctor;
pub mod locks;
pub mod metrics;
pub mod sessions;
pub mod status;
pub mod top;
