//! The [`Overlay`], which all requests of a mount share, and the events after which it forgets writes.
//!
//! `write(2)` bypasses the kernel's page cache, but mappings use it. The kernel fills a page by a *page read*, and
//! sends a changed page to the mount as a *write-back*. If the page was read before a write, its write-back would undo
//! that write. So the overlay remembers recent writes, and [copies their bytes into such a page](super). It must forget
//! bytes that the file no longer has, and it may forget a write once no page can be older.

use super::records::{OverlayState, REMEMBERED_TIME};
use keelfs_fs::{Ino, LogIndex};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

/// The writes and write-backs of one mount that are in flight, and the recently completed writes.
pub struct Overlay {
    pub(super) page_bytes: u64,
    pub(super) state: Mutex<OverlayState>,
    /// Notified when a write, a write-back or a page read has ended.
    pub(super) ended: Notify,
}

impl Overlay {
    pub fn new(page_bytes: usize) -> Overlay {
        Overlay { page_bytes: page_bytes as u64, state: Mutex::default(), ended: Notify::new() }
    }

    /// Whether the kernel may have cached pages of the file since it was opened.
    pub fn has_pages(&self, ino: Ino) -> bool {
        self.state.lock().inodes.get(&ino).is_some_and(|inode| inode.has_pages)
    }

    /// All files for which [`Overlay::has_pages`] holds.
    pub fn files_with_pages(&self) -> Vec<Ino> {
        self.state.lock().inodes.iter().filter(|(_, inode)| inode.has_pages).map(|(ino, _)| *ino).collect()
    }

    /// The change with this version has truncated this range, or made a hole of it. Forget older writes there, so that
    /// no write-back restores their bytes.
    pub fn cleared(&self, ino: Ino, range: Range<u64>, version: LogIndex) {
        let mut state = self.state.lock();
        let Some(inode) = state.inodes.get_mut(&ino) else { return };
        for write in inode.completed.iter_mut().filter(|write| write.version < version) {
            write.forget_range(&range);
        }
        state.forget_unneeded(ino);
    }

    /// The last handle was closed, so forget the file's writes. No outdated page can be written back any more: a
    /// mapping would have kept its handle open, so no page is dirty, and the next open drops the clean pages.
    pub fn closed(&self, ino: Ino) {
        let mut state = self.state.lock();
        let Some(inode) = state.inodes.get_mut(&ino) else { return };
        inode.has_pages = false;
        let forgotten: usize = inode.completed.drain(..).map(|write| write.bytes()).sum();
        // `state.bytes` is the sum of `bytes()` over all remembered writes, so it includes these.
        state.bytes -= forgotten;
        state.remove_idle(ino);
    }

    /// Forget old writes regularly until none is remembered.
    pub(super) async fn sweep(self: Arc<Self>) {
        loop {
            tokio::time::sleep(REMEMBERED_TIME).await;
            let mut state = self.state.lock();
            state.forget_old(Instant::now());
            if state.remembered.is_empty() {
                state.is_sweeping = false;
                return;
            }
        }
    }
}
