//! What a node knows about the members of its cluster, and the decisions that follow from it.
//!
//! Raft only asks whether a majority responds. But a member may also have lost its disk, be full, or lag far behind.

pub mod admission;
pub mod catching_up;
pub mod changes;
pub mod connectivity;
pub mod disks;
pub mod distances;
pub mod downtime;
pub mod progress;
pub mod recent_commits;
pub mod retention;
pub mod voters;
