//! The mounts of this machine: their mount points, the process that serves a mount, and the cure after a loss.

pub mod beside_node;
pub mod dead_mounts;
pub mod guard;
mod incidents;
pub mod metrics;
pub mod options;
pub mod overlap;
pub mod parent;
pub mod points;
pub mod probe;
mod restarts;
pub mod serving;
