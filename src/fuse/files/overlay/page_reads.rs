//! Learns from the kernel's reads which writes its cached pages contain.
//!
//! On this mount, a `write(2)` bypasses the kernel's page cache, so a cached page may lack the written bytes. If a
//! program stores to that page through `mmap`, the kernel writes the whole page back, and its old bytes would undo the
//! write. So the mount remembers completed writes, and [copies their bytes into such a page](super).
//!
//! That must stop once the page contains the write, or the copy would undo a program's later stores to the page. A
//! *page read* is a request with which the kernel fills its page cache. If it returns version 42 of the file, the pages
//! that it fills contain all writes up to version 42.

use super::records::InodeWrites;
use super::shared::Overlay;
use keelfs_fs::{Ino, LogIndex};
use std::sync::Arc;

impl Overlay {
    /// A read into the kernel's page cache has arrived.
    pub fn page_read_arrived(self: &Arc<Self>, ino: Ino, offset: u64) -> PageRead {
        let mut state = self.state.lock();
        let inode = state.inodes.entry(ino).or_default();
        inode.has_pages = true;
        inode.page_reads.push(offset);
        PageRead { overlay: self.clone(), ino, offset }
    }

    /// Wait until no page read of the file is in flight that begins below the offset `before`. This lets the mount send
    /// a reply or a notification that must not overtake those reads.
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

/// A read into the kernel's page cache, which is in flight until this is dropped.
pub struct PageRead {
    overlay: Arc<Overlay>,
    ino: Ino,
    offset: u64,
}

impl PageRead {
    /// Record that the kernel has asked for `length` bytes, and gets `bytes` from this version of the file. If `bytes`
    /// is shorter than `length`, the file ends there.
    pub fn completed(&self, length: u64, bytes: &[u8], version: LogIndex) {
        let page_bytes = self.overlay.page_bytes;
        // The kernel caches only pages that were read completely. The range ends after `length`, not after `bytes`,
        // because the kernel fills the rest of a short read with zeros.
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
