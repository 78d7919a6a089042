//! Prevents `write(2)` and stores through a mapping of the same file from undoing each other, on one mount.
//!
//! Files are open for direct IO, so `write(2)` bypasses the page cache (`fuse_direct_io` in fs/fuse/file.c). Suppose
//! that a program has mapped a page, while another program writes byte 100:
//!
//! 1. The kernel writes back and drops the cached pages of the range, and sends the write to the mount.
//! 2. The mapping reads the page again, still with the old byte 100, and stores to byte 0.
//! 3. The write completes. Recent kernels drop the pages once more, but a dirty page must be saved first.
//! 4. The kernel sends the whole page to the mount, as a *write-back*. Its old byte 100 would undo the write.
//!
//! The mount cannot tell that request from any other write-back. So it remembers recent writes, and follows two rules:
//!
//! * A write and a write-back that overlap are sent to the cluster one after the other, in the order of arrival.
//! * The mount sees each *page read*, with which the kernel fills its page cache, and which version of the file it
//!   returns. Until a page read has returned a version that includes a write, the page counts as older than that write.
//!   If such a page is written back, the bytes of the write replace the overlapping bytes of the page.
//!
//! The offset of an append is known only after it has completed. Until then it counts as overlapping every page of the
//! file. [`zeros`] deals with a second way in which a page can undo a write.
//!
//! Absent on purpose: a request of the mount to drop the pages after each write. Linux 6.18, and stable kernels since
//! late 2025, drop them unasked. On older kernels, a page that is read at the very moment of a write may keep the old
//! bytes until the next request for the file's attributes. (Asynchronous `O_DIRECT` writes take the same steps as other
//! writes: the mount does not request FUSE_ASYNC_DIO, so the kernel waits for their replies too.)

mod completed;
mod page_reads;
mod ranges;
mod records;
mod shared;
#[cfg(test)]
mod tests;
mod writes;
mod zeros;

pub use page_reads::PageRead;
pub use shared::Overlay;
pub use writes::PendingWrite;
