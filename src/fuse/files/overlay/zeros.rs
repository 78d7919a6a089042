//! Recognizes the zeros with which the kernel has overwritten an append in a cached page.
//!
//! When a program has stored to a mapped page, the kernel later sends the whole page to the mount, as a *write-back*.
//! Old bytes in that page could undo a `write(2)`. So the [overlay](super) remembers recent writes, and copies their
//! bytes into the write-back. It normally stops doing so once the kernel has read the written bytes into the page, in a
//! *page read*. This file handles the exception: a page that has got the written bytes, and then loses them again.
//!
//! The kernel zeroes the part of a page after the end of the file when it writes the page back, and when it learns a
//! new file size (`iomap_writeback_handle_eof` in fs/iomap/buffered-io.c, `fuse_change_attributes_i` in
//! fs/fuse/inode.c). Its file size may be outdated at that moment. For example:
//!
//! 1. An append grows the file from 5 to 8 bytes. The kernel has not processed the reply yet, so its size is still 5.
//! 2. A mapping reads the page, which gets all 8 bytes, and stores to it. The page read has included the append, so the
//!    overlay would see no need to copy the append into the write-back.
//! 3. The kernel zeroes the three bytes after its size of 5, and the write-back brings those zeros to the mount.
//!
//! The mount recognizes such a page: it ends in zeros, which begin where a remembered write extended the file. The
//! remembered writes then replace the zeros, except where a later page read has shown that the file has other bytes by
//! now. Cost: if a program itself stores exactly these zeros through a mapping, within seconds of the append, they may
//! be lost.

use super::records::InodeWrites;
use std::ops::Range;

/// The zeros that the kernel puts into a page begin at a former end of the file. If the file's own last bytes were
/// zeros too, the run of zeros begins earlier. A former end is accepted within this many bytes after the start of the
/// run.
const ZEROS_BEFORE_END_MAX: u64 = 64;

impl InodeWrites {
    /// The ranges of these pages that the kernel may have zeroed because of an outdated file size. Each reaches from a
    /// former end of the file to the end of a page. `offset` is that of the first page in the file.
    pub(super) fn zeroed(&self, offset: u64, pages: &[u8], page_bytes: u64) -> Vec<Range<u64>> {
        let numbered = pages.chunks(page_bytes as usize).enumerate();
        numbered.filter_map(|(number, page)| self.zeroed_in_page(offset + number as u64 * page_bytes, page)).collect()
    }

    /// As [`InodeWrites::zeroed`], for the one page that begins at the offset `start`.
    fn zeroed_in_page(&self, start: u64, page: &[u8]) -> Option<Range<u64>> {
        let end = start + page.len() as u64;
        let bytes_before_zeros = page.iter().rposition(|byte| *byte != 0).map_or(0, |last| last + 1);
        let zeros_start = start + bytes_before_zeros as u64;
        if zeros_start == end {
            return None;
        }

        // Look for a former end of the file near the start of the zeros. The start of the page does not count, because
        // a page that is wholly after the end of the file is dropped, not zeroed.
        let candidates = zeros_start.max(start + 1)..end.min(zeros_start + ZEROS_BEFORE_END_MAX);
        // A write that reached to the end of the file may have been an append, so its offset may be a former end. If
        // several fit, take the lowest, whose range includes those of the others.
        let former_ends = self.completed.iter().filter(|write| write.is_at_end).map(|write| write.offset);
        let former_end = former_ends.filter(|former_end| candidates.contains(former_end)).min()?;
        Some(former_end..end)
    }
}
