//! Learns from page reads which writes the cached pages contain. Once a page contains a write, copying that write into
//! its write-back would undo a program's later stores.

use super::records::InodeWrites;
use super::shared::Overlay;
use keelfs_fs::{Ino, LogIndex};
use std::sync::Arc;

impl Overlay {
    pub fn page_read_arrived(self: &Arc<Self>, ino: Ino, offset: u64) -> PageRead {
        let mut state = self.state.lock();
        let inode = state.inodes.entry(ino).or_default();
        inode.has_pages = true;
        inode.page_reads.push(offset);
        PageRead { overlay: self.clone(), ino, offset }
    }

    /// Wait until no page read of the file is in flight that begins below the offset `before`.
    pub async fn page_reads_ended(&self, ino: Ino, before: u64) {
        loop {
            let ended = self.ended.notified();
            let has_earlier_read = |inode: &InodeWrites| inode.page_reads.iter().any(|offset| *offset < before);
            if !self.state.lock().inodes.get(&ino).is_some_and(has_earlier_read) {
                return;
            }
            ended.await;
        }
    }
}

/// A page read, which is in flight until this is dropped.
pub struct PageRead {
    overlay: Arc<Overlay>,
    ino: Ino,
    offset: u64,
}

impl PageRead {
    /// The kernel has asked for `length` bytes, and gets `bytes` from this version of the file.
    pub fn completed(&self, length: u64, bytes: &[u8], version: LogIndex) {
        let page_bytes = self.overlay.page_bytes;
        // The kernel caches only pages that were read completely. It fills the rest of a short read with zeros.
        let start = self.offset.next_multiple_of(page_bytes);
        let end = self.offset.saturating_add(length) / page_bytes * page_bytes;
        let pages = start..end;

        let mut state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get_mut(&self.ino) else { return };
        for write in inode.completed.iter_mut().filter(|write| write.version <= version) {
            write.apply_page_read(&pages, self.offset, bytes);
        }
        state.forget_unneeded(self.ino);
    }
}

impl Drop for PageRead {
    fn drop(&mut self) {
        let mut state = self.overlay.state.lock();
        if let Some(inode) = state.inodes.get_mut(&self.ino)
            && let Some(at) = inode.page_reads.iter().position(|offset| *offset == self.offset)
        {
            inode.page_reads.swap_remove(at);
        }
        state.remove_idle(self.ino);
        drop(state);
        self.overlay.ended.notify_waiters();
    }
}
