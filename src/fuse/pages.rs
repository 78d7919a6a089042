//! The mount option `pages`: the kernel's page cache serves files that are open only for reading.
//!
//! Before each `read` of such a file, the kernel asks for the file's attributes, unless it may keep the previous answer
//! (`fuse_cache_read_iter` in fs/fuse/file.c). It forgets that answer before a change becomes visible, whoever makes the change
//! ([`cached_attributes`](super::cached_attributes)). So the question comes first after every change, and outdated pages are dropped before it
//! is answered. No change waits for that.
//!
//! For each file, the mount remembers a version that no cached page is older than. While the content is newer than that, the kernel
//! may not keep attributes, and drops all pages when the file is opened.
//!
//! The kernel ignores an answer if pages were dropped after the question, so it does not learn a new size from this one. It learns
//! from a notification that a file has grown, and from the next page that it reads that a file has shrunk.
//!
//! The kernel also drops the pages by itself when an answer has another size or modification time. This does not suffice: other
//! threads read the old pages meanwhile, and a remote writer can restore both values.
//!
//! Cost:
//!
//! * A `read` that overlaps a change is not one step. It may take some pages from before the change and others from after it, with
//!   zeros where the file has become shorter.
//! * The kernel sends writes to a file that is open in this way one after the other.
//! * The kernel drops a page only after it has been read. If this process is killed meanwhile, the mount hangs until `umount -f`.
//!   So the pages are dropped when no read is in flight, if possible.

use crate::fs::Ino;
use fuser::{INodeNo, Notifier};
use std::os::fd::{AsRawFd, OwnedFd};
use std::sync::Arc;

/// This bit of a handle means that the kernel reads through its page cache.
pub const READS_PAGES: u64 = 1 << 63;
/// `FUSE_NOTIFY_STORE` (linux/fuse.h).
const NOTIFY_STORE: u32 = 4;

/// Drops pages.
pub struct Pages {
    notifier: Notifier,
    device: OwnedFd,
    /// Held while pages are dropped, so that the readers of a file drop them only once.
    pub dropping: tokio::sync::Mutex<()>,
}

impl Pages {
    pub fn new(notifier: Notifier, device: OwnedFd) -> Arc<Pages> {
        Arc::new(Pages { notifier, device, dropping: Default::default() })
    }

    /// Drop all pages of a file that has this size. Blocks until the reads into them have been answered.
    pub fn drop_all(&self, ino: Ino, size: u64) {
        // An error means that the kernel has forgotten the file, or that the mount has ended.
        let _ = self.notifier.inval_inode(INodeNo(ino.0), 0, 0);
        self.extend(ino, size);
    }

    /// Tell the kernel that the file has at least this size. The notification stores a byte at the end of the file. That byte
    /// cannot be read, so the kernel changes the size, and then fails without changing the page.
    fn extend(&self, ino: Ino, size: u64) {
        let Some(last) = size.checked_sub(1) else { return };
        // `struct fuse_out_header`, and `struct fuse_notify_store_out`: the inode, the offset, the length, and padding.
        let mut message: Vec<u8> = [41, NOTIFY_STORE, 0, 0].into_iter().flat_map(u32::to_ne_bytes).collect();
        message.extend([ino.0, last].into_iter().flat_map(u64::to_ne_bytes));
        message.extend([1, 0].into_iter().flat_map(u32::to_ne_bytes));
        let parts = [
            libc::iovec { iov_base: message.as_mut_ptr().cast(), iov_len: message.len() },
            libc::iovec { iov_base: std::ptr::null_mut(), iov_len: 1 },
        ];
        // SAFETY: the kernel only reads these addresses, and reports an error for the second one.
        unsafe { libc::writev(self.device.as_raw_fd(), parts.as_ptr(), 2) };
    }
}
