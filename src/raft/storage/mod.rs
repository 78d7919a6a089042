//! What openraft stores: the log ([`store`]), the state [`machine`] and [Raft snapshots](snapshot); and the
//! [`housekeeping`] of the disk.
//!
//! The newest snapshot and the entries after it must always give the whole state. So a damaged entry is never skipped,
//! but replaced with the copy of a peer ([`entries`]).

pub mod entries;
pub mod housekeeping;
pub mod machine;
pub mod schedule;
pub mod snapshot;
pub mod store;
pub mod tail;
