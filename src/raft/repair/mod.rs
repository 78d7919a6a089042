//! Damaged or missing data is replaced with intact copies of peers.
//!
//! Raft assumes that a disk keeps what was written, but disks rot, and a node that was down may lack purged entries. A
//! peer sends only what it has applied, so a copy is always committed data.

pub mod bodies;
pub mod compare;
pub mod dead_bodies;
pub mod install;
pub mod lost;
pub mod scrub;
pub mod scrub_progress;
pub mod state;
