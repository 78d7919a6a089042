//! A remembered write, and which of its bytes a write-back may still need.

use super::ranges::{cut, intersection};
use bytes::Bytes;
use keelfs_fs::LogIndex;
use std::ops::Range;

/// The memory of a remembered write without its data.
pub(super) const WRITE_OVERHEAD_BYTES: usize = 256;

/// A completed write.
pub(super) struct Completed {
    pub(super) id: u64,
    pub(super) version: LogIndex,
    pub(super) offset: u64,
    pub(super) data: Bytes,
    /// The write reached to the end of the file. So it may have been an append to a file that ended at `offset`.
    pub(super) is_at_end: bool,
    /// The parts of the write that no page read has returned yet, in order. They replace the bytes of any write-back.
    pub(super) unread: Vec<Range<u64>>,
    /// The parts of the write that the file still has, as far as the mount knows, in order. They replace only bytes
    /// that the kernel has zeroed.
    pub(super) current: Vec<Range<u64>>,
}

impl Completed {
    /// The memory that the write uses. Its whole buffer stays, however little of it is still needed.
    pub(super) fn bytes(&self) -> usize {
        self.data.len() + WRITE_OVERHEAD_BYTES
    }

    /// A page read has filled the range `pages`, and returned `bytes` from `offset` on. If these bytes differ from the
    /// write, it has been overwritten or cleared since, perhaps by another mount. Then that range is no longer current.
    pub(super) fn cut_if_replaced(&mut self, pages: &Range<u64>, offset: u64, bytes: &[u8]) {
        let overlap = intersection(&(self.offset..self.offset + self.data.len() as u64), pages);
        if overlap.is_empty() {
            return;
        }
        let relative_to = |start: u64| (overlap.start - start) as usize..(overlap.end - start) as usize;
        // `now_in_file` is `None` if the file ends before the end of the overlap, which counts as a difference too.
        let now_in_file = bytes.get(relative_to(offset));
        let written = self.data.get(relative_to(self.offset));
        if now_in_file != written {
            cut(&mut self.current, &overlap);
        }
    }

    /// The parts of this write that a write-back of `range` lacks, each as its offset in the file and its bytes. These
    /// are the parts that no page read has returned, and the current parts within the `zeroed` ranges.
    pub(super) fn newer_parts(&self, range: &Range<u64>, zeroed: &[Range<u64>]) -> impl Iterator<Item = (u64, &[u8])> {
        let unread = self.unread.iter().map(|part| intersection(part, range));
        let lost = self.current.iter().flat_map(|part| zeroed.iter().map(|zeroed| intersection(part, zeroed)));
        let parts = unread.chain(lost).filter(|part| !part.is_empty());
        let in_data = |offset: u64| (offset - self.offset) as usize;
        parts.map(move |part| (part.start, &self.data[in_data(part.start)..in_data(part.end)]))
    }
}
