//! What openraft stores: the log, the state machine and snapshots; and the housekeeping of the disk.

pub mod entries;
pub mod housekeeping;
pub mod machine;
pub mod schedule;
pub mod snapshot;
pub mod store;
pub mod tail;
