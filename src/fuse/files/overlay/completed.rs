//! A remembered write, and which of its bytes a write-back may still need.

use super::ranges::{cut, intersection};
use bytes::Bytes;
use keelfs_fs::LogIndex;
use std::ops::Range;

/// The memory of a remembered write without its data.
pub(super) const WRITE_OVERHEAD_BYTES: usize = 256;

pub(super) struct Completed {
    pub(super) id: u64,
    /// The version that the write has given the file.
    pub(super) version: LogIndex,
    pub(super) offset: u64,
    pub(super) data: Bytes,
    /// The write reached to the end of the file. So it may have been an append to a file that ended at `offset`.
    pub(super) is_at_end: bool,
    /// The parts of the write that no page read has returned yet, as ranges of the file, in order. They replace the
    /// bytes of any write-back.
    pub(super) not_yet_read: Vec<Range<u64>>,
    /// The parts of the write that the file still has, as far as the mount knows, as ranges in order. They replace only
    /// [zeroed](super::zeros) bytes of a write-back, because any other byte may be a newer store.
    pub(super) still_in_file: Vec<Range<u64>>,
}

impl Completed {
    /// The whole buffer stays, however little of it is still needed.
    pub(super) fn bytes(&self) -> usize {
        self.data.len() + WRITE_OVERHEAD_BYTES
    }

    pub(super) fn is_needed(&self) -> bool {
        !self.not_yet_read.is_empty() || !self.still_in_file.is_empty()
    }

    pub(super) fn forget_range(&mut self, range: &Range<u64>) {
        cut(&mut self.not_yet_read, range);
        cut(&mut self.still_in_file, range);
    }

    /// The read must have seen this write's version or a later one. It has returned `bytes` from `offset` on. `pages`
    /// are the whole pages that it has filled, and begin at or after `offset`.
    pub(super) fn apply_page_read(&mut self, pages: &Range<u64>, offset: u64, bytes: &[u8]) {
        cut(&mut self.not_yet_read, pages);

        let overlap = intersection(&(self.offset..self.offset + self.data.len() as u64), pages);
        if overlap.is_empty() {
            return;
        }
        let relative_to = |start: u64| (overlap.start - start) as usize..(overlap.end - start) as usize;
        // The write may have been overwritten or cleared since, perhaps by another mount. Its bytes must then not
        // return.
        let is_replaced = bytes.get(relative_to(offset)) != self.data.get(relative_to(self.offset));
        if is_replaced {
            cut(&mut self.still_in_file, &overlap);
        }
    }

    /// The parts of this write that a write-back of `range` lacks, each with its offset in the file.
    pub(super) fn newer_parts(&self, range: &Range<u64>, zeroed: &[Range<u64>]) -> impl Iterator<Item = (u64, &[u8])> {
        let unread = self.not_yet_read.iter().map(|part| intersection(part, range));
        let erased = self.still_in_file.iter().flat_map(|part| zeroed.iter().map(|zeroed| intersection(part, zeroed)));
        let parts = unread.chain(erased).filter(|part| !part.is_empty());
        // Both lists only shrink, so each part lies within `data`.
        let in_data = |offset: u64| (offset - self.offset) as usize;
        parts.map(move |part| (part.start, &self.data[in_data(part.start)..in_data(part.end)]))
    }
}
