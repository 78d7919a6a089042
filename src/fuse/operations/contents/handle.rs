//! A *handle* is the number that the mount gives the kernel for an open file. The kernel repeats it in each request
//! about that open file. So the mount keeps a few facts about the open in the handle's high bits, and needs no table
//! for them. The low bits count the opens.
//!
//! Two more bits are defined where they are used. Bit 62 marks the handle of the [replay process](crate::replay). Bit
//! 60, [`UNCHECKED`](crate::operations::waiting::UNCHECKED), marks a directory whose permissions must be checked again
//! before it is listed.

/// This bit of a handle means that the kernel reads through its page cache. If the handle can write, its writes go
/// through that cache too.
pub const READS_PAGES: u64 = 1 << 63;
/// This bit of a handle means that it was opened with `O_SYNC` or `O_DSYNC`. The kernel sends those flags with each
/// write, but not with `fallocate` or `copy_file_range`, which must sync too.
pub const SYNCS: u64 = 1 << 61;

pub fn reads_pages(handle: u64) -> bool {
    handle & READS_PAGES != 0
}

pub fn syncs(handle: u64) -> bool {
    handle & SYNCS != 0
}
