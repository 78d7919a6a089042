//! Files and directories, as programs use them on several mounts.

pub mod attributes;
pub mod coherence;
pub mod contention;
pub mod inodes;
pub mod locks;
pub mod lost_races;
pub mod programs;
pub mod quotas;
pub mod temporary;
pub mod two_clusters;
pub mod update;
