//! The log in memory: the [`index`] of all records, the [`cache`] of recent entries, and the [`queue`] of the writer.
//!
//! An append must not wait for the disk, and its entry must be readable at once. So it adds the entry to all three
//! parts. After the sync, the writer fills in the position, and the cache may evict the bytes. One lock covers all
//! three parts, so every entry in the index is always in the cache or in a segment.

pub mod cache;
pub mod index;
pub mod queue;
