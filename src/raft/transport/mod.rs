//! The requests of Raft that a node sends, and the entries that it receives.

pub mod append_queue;
pub mod network;
mod pipeline;
