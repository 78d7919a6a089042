//! Failures of processes, disks and links, and the way back.

pub mod damage;
pub mod full_disks;
pub mod kills;
pub mod membership;
pub mod recovery;
pub mod remount;
pub mod restarts;
pub mod stalls;
