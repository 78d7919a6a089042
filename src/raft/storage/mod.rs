//! What openraft stores: the log, the state machine and Raft snapshots; and the housekeeping of the disk.
//!
//! openraft keeps no data itself, but calls two traits. For example, it appends entry 42 through [`store`], which
//! writes the entry to the log and keeps it in memory for a while ([`tail`]). When the entry is committed, openraft
//! passes it to [`machine`], which applies it to the state.
//!
//! From time to time, [`housekeeping`] has the state written to a file, a [Raft snapshot](snapshot), at a moment that
//! [`schedule`] allows. It then purges old entries. The newest snapshot and the entries after it must always give the
//! whole state. So a damaged entry is never skipped, but replaced with the copy of a peer ([`entries`]).

pub mod entries;
pub mod housekeeping;
pub mod machine;
pub mod schedule;
pub mod snapshot;
pub mod store;
pub mod tail;
