//! The requests of Raft that a node sends, and the entries that it receives.
//!
//! [`network`] sends openraft's requests to the peers. A leader has many AppendEntries requests in flight to each
//! follower, and their order must be kept at both ends: by [`pipeline`] on the leader, and by [`append_queue`] on the
//! follower.

pub mod append_queue;
pub mod network;
mod pipeline;
