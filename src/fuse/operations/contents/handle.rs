//! The mount keeps a few facts about an open in the high bits of its handle, and needs no table for them. The low bits
//! count the opens.
//!
//! Two more bits are defined where they are used. Bit 62 marks the handle of the [replay process](crate::replay). Bit
//! 60 is [`UNCHECKED`](crate::operations::waiting::UNCHECKED).

/// The kernel reads through its page cache. If the handle can write, its writes go through that cache too.
pub const READS_PAGES: u64 = 1 << 63;
/// The file was opened with `O_SYNC` or `O_DSYNC`. The kernel sends those flags with each write, but not with
/// `fallocate` or `copy_file_range`, which must sync too.
pub const SYNCS: u64 = 1 << 61;

pub fn reads_pages(handle: u64) -> bool {
    handle & READS_PAGES != 0
}

pub fn syncs(handle: u64) -> bool {
    handle & SYNCS != 0
}
