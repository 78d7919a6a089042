//! The members of the cluster: majorities, progress, admission, changes, and space on their disks.

pub mod admission;
pub mod catching_up;
pub mod changes;
pub mod disks;
pub mod downtime;
pub mod progress;
pub mod retention;
pub mod voters;
