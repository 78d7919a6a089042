//! Recognizes the zeros with which the kernel has overwritten an append in a cached page.
//!
//! The kernel zeroes the part of a page after the end of the file when it writes the page back, and when it learns a
//! new file size (`iomap_writeback_handle_eof` in fs/iomap/buffered-io.c, `fuse_change_attributes_i` in
//! fs/fuse/inode.c). Its file size may be outdated at that moment. For example:
//!
//! 1. An append grows the file from 5 to 8 bytes. The kernel has not processed the reply yet, so its size is still 5.
//! 2. A mapping reads the page, which gets all 8 bytes, and stores to it. So the overlay sees no need to copy the
//!    append into the write-back.
//! 3. The kernel zeroes the three bytes after its size of 5, and the write-back brings those zeros to the mount.
//!
//! Such a page ends in zeros, which begin where a remembered write extended the file. The remembered writes then
//! replace the zeros, except where a later page read has shown other bytes. Cost: if a program itself stores exactly
//! these zeros through a mapping, within seconds of the append, they may be lost.

use super::records::InodeWrites;
use std::ops::Range;

/// If the file's own last bytes were zeros too, the run of zeros begins before the former end of the file. A former end
/// is accepted within this many bytes after the start of the run.
const ZEROS_BEFORE_END_MAX: u64 = 64;

impl InodeWrites {
    /// The ranges of these pages that the kernel may have zeroed. Each reaches from a former end of the file to the end
    /// of a page.
    pub(super) fn zeroed(&self, offset: u64, pages: &[u8], page_bytes: u64) -> Vec<Range<u64>> {
        let numbered = pages.chunks(page_bytes as usize).enumerate();
        numbered.filter_map(|(number, page)| self.zeroed_in_page(offset + number as u64 * page_bytes, page)).collect()
    }

    fn zeroed_in_page(&self, start: u64, page: &[u8]) -> Option<Range<u64>> {
        let end = start + page.len() as u64;
        let bytes_before_zeros = page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let zeros_start = start + bytes_before_zeros as u64;
        if zeros_start == end {
            return None;
        }

        // The start of the page does not count, because a page that is wholly after the end of the file is dropped, not
        // zeroed.
        let candidates = zeros_start.max(start + 1)..end.min(zeros_start + ZEROS_BEFORE_END_MAX);
        // If several former ends fit, the range of the lowest includes those of the others.
        let former_ends = self.completed.iter().filter(|write| write.is_at_end).map(|write| write.offset);
        let former_end = former_ends.filter(|former_end| candidates.contains(former_end)).min()?;
        Some(former_end..end)
    }
}
