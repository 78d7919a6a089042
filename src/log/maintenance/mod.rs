//! Background work on old segments: freeing their space, and finding and repairing damage.
//!
//! The log is also the data store, so old segments cannot simply be deleted: they mix *live* bodies, to which files
//! still refer, with *dead* ones. For example, after a user has deleted most files of a segment, [`reclaim`] punches
//! holes for the large dead bodies, [`compact`] copies the few live bodies to the end of the log, and [`remove`]
//! deletes the segment. A body can die because its entry was removed from the Raft log, and a crash may undo that
//! removal. So these modules free space only after the removal is durable.
//!
//! Old data is seldom read, so damage could stay unnoticed. [`repair`] verifies records and stores intact copies from
//! peers, and [`missing`] notices deleted files. `raft` decides when each of these runs.

pub mod compact;
mod missing;
pub mod reclaim;
pub mod remove;
pub mod repair;
