//! The [`Overlay`], which all requests of a mount share, and the events after which it forgets writes.

use super::records::{OverlayState, REMEMBERED_TIME};
use keelfs_fs::{Ino, LogIndex};
use parking_lot::Mutex;
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;
use tokio::sync::Notify;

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

    pub fn has_pages(&self, ino: Ino) -> bool {
        self.state.lock().inodes.get(&ino).is_some_and(|inode| inode.has_pages)
    }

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

    /// After the last close, no outdated page can be written back: a mapping would have kept its handle open, so no
    /// page is dirty, and the next open drops the clean pages.
    pub fn closed(&self, ino: Ino) {
        let mut state = self.state.lock();
        let Some(inode) = state.inodes.get_mut(&ino) else { return };
        inode.has_pages = false;
        let forgotten: usize = inode.completed.drain(..).map(|write| write.bytes()).sum();
        state.bytes -= forgotten;
        state.remove_idle(ino);
    }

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
