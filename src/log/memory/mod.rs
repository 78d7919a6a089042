//! The log in memory: the index, recent entries, and the queue of the writer.

pub mod cache;
pub mod index;
pub mod queue;
