//! A *handle* is the number that the mount gives the kernel for an open file. Its high bits say how the file was
//! opened.

/// This bit of a handle means that the kernel reads through its page cache. If the handle can write, its writes go
/// through that cache too.
pub const READS_PAGES: u64 = 1 << 63;
/// This bit of a handle means that it was opened with `O_SYNC` or `O_DSYNC`. The kernel sends those flags with each
/// write, but not with an allocation or a copy, which must sync too.
pub const SYNCS: u64 = 1 << 61;

pub fn reads_pages(handle: u64) -> bool {
    handle & READS_PAGES != 0
}

pub fn syncs(handle: u64) -> bool {
    handle & SYNCS != 0
}
