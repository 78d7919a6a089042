//! Background work on old segments: freeing their space, and finding and repairing damage.
//!
//! The log is also the data store, so old segments cannot simply be deleted: they mix live bodies with dead ones.
//! [`reclaim`] punches holes for the large dead bodies, [`compact`] copies the few live bodies to the end of the log,
//! and [`remove`] deletes the segment.
//!
//! Old data is seldom read, so damage could stay unnoticed. [`repair`] verifies records and stores intact copies from
//! peers, and [`missing`] detects deleted files. `raft` decides when each of these runs.

pub mod compact;
mod missing;
pub mod reclaim;
pub mod remove;
pub mod repair;
