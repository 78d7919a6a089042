//! A remembered write, and which of its bytes a write-back may still need.
//!
//! `write(2)` bypasses the kernel's page cache, but mappings use it. The kernel fills a page by a *page read*, and
//! sends a changed page to the mount as a *write-back*. That can undo a write in two ways, so the mount remembers
//! recent writes, and [copies their bytes into the write-back](super):
//!
//! * The page was read before the write, and so has the old bytes.
//! * The page was read after an append, say from 5 to 8 bytes, but the kernel still takes 5 for the file's size. It
//!   then [*zeroes*](super::zeros) the page from byte 5 on.

use super::ranges::{cut, intersection};
use bytes::Bytes;
use keelfs_fs::LogIndex;
use std::ops::Range;

/// The memory of a remembered write without its data.
pub(super) const WRITE_OVERHEAD_BYTES: usize = 256;

/// A completed write.
pub(super) struct Completed {
    /// Identifies the write among all of this mount, so that it can be forgotten when its time is over.
    pub(super) id: u64,
    /// The version that the write has given the file.
    pub(super) version: LogIndex,
    pub(super) offset: u64,
    pub(super) data: Bytes,
    /// The write reached to the end of the file. So it may have been an append to a file that ended at `offset`.
    pub(super) is_at_end: bool,
    /// Guards against a page that was read before the write. These are the parts of the write that no page read has
    /// returned yet, as ranges of the file, in order. They replace the bytes of any write-back.
    pub(super) not_yet_read: Vec<Range<u64>>,
    /// Guards against a page that the kernel has zeroed. These are the parts of the write that the file still has, as
    /// far as the mount knows, as ranges in order. They replace only zeroed bytes of a write-back, because any other
    /// byte may be a newer store by a program.
    pub(super) still_in_file: Vec<Range<u64>>,
}

impl Completed {
    /// The memory that the write uses. Its whole buffer stays, however little of it is still needed.
    pub(super) fn bytes(&self) -> usize {
        self.data.len() + WRITE_OVERHEAD_BYTES
    }

    /// Whether a write-back may still need a part of the write.
    pub(super) fn is_needed(&self) -> bool {
        !self.not_yet_read.is_empty() || !self.still_in_file.is_empty()
    }

    /// Never copy the write's bytes in this range into a write-back again.
    pub(super) fn forget_range(&mut self, range: &Range<u64>) {
        cut(&mut self.not_yet_read, range);
        cut(&mut self.still_in_file, range);
    }

    /// Update both lists of ranges after a page read. The read must have seen this write's version or a later one.
    ///
    /// The read has returned `bytes` from `offset` on. `pages` is the range of the whole pages that it has filled, and
    /// begins at or after `offset`.
    pub(super) fn apply_page_read(&mut self, pages: &Range<u64>, offset: u64, bytes: &[u8]) {
        cut(&mut self.not_yet_read, pages);

        let overlap = intersection(&(self.offset..self.offset + self.data.len() as u64), pages);
        if overlap.is_empty() {
            return;
        }
        // The overlap lies within both the write and the pages, so it begins before neither `self.offset` nor `offset`.
        let relative_to = |start: u64| (overlap.start - start) as usize..(overlap.end - start) as usize;
        // If the file has other bytes, or ends within the overlap, the write was overwritten or cleared since, perhaps
        // by another mount. Its bytes must not return.
        let is_replaced = bytes.get(relative_to(offset)) != self.data.get(relative_to(self.offset));
        if is_replaced {
            cut(&mut self.still_in_file, &overlap);
        }
    }

    /// The parts of this write that a write-back of `range` lacks, each as its offset in the file and its bytes.
    /// `zeroed`: the ranges of the write-back that the kernel may have zeroed.
    pub(super) fn newer_parts(&self, range: &Range<u64>, zeroed: &[Range<u64>]) -> impl Iterator<Item = (u64, &[u8])> {
        let unread = self.not_yet_read.iter().map(|part| intersection(part, range));
        let erased = self.still_in_file.iter().flat_map(|part| zeroed.iter().map(|zeroed| intersection(part, zeroed)));
        let parts = unread.chain(erased).filter(|part| !part.is_empty());
        // Both lists begin as the range of the write, and only shrink. So each part lies within `data`.
        let in_data = |offset: u64| (offset - self.offset) as usize;
        parts.map(move |part| (part.start, &self.data[in_data(part.start)..in_data(part.end)]))
    }
}
