//! Keeps a write-back from undoing a write.
//!
//! A *write* is a `write(2)`, which bypasses the kernel's page cache. In a *write-back*, the kernel sends whole pages
//! that a program has changed through a mapping. Such a page may be older than a write: it was cached, then a write
//! changed byte 100 of the file, and now the write-back brings the old byte 100. The [parent](super) has the details.
//!
//! So a write and a write-back that overlap are sent to the cluster one after the other, in the order of arrival. The
//! mount *remembers* the bytes of a completed write for a while, and copies them into written-back pages that lack
//! them.

use super::completed::Completed;
use super::records::{InFlight, Remembered, Target, WriteKind};
use super::shared::Overlay;
use bytes::{Bytes, BytesMut};
use keelfs_fs::{Ino, LogIndex};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

impl Overlay {
    /// A write has arrived from the kernel. `range` is `None` for an append. Must be called in the order of arrival.
    pub fn write_arrived(self: &Arc<Self>, ino: Ino, range: Option<Range<u64>>) -> PendingWrite {
        self.enqueue(ino, WriteKind::Write, range.map_or(Target::Append, Target::Range))
    }

    /// As [`Overlay::write_arrived`], for pages of a mapping that the kernel writes back.
    pub fn write_back_arrived(self: &Arc<Self>, ino: Ino, range: Range<u64>) -> PendingWrite {
        self.enqueue(ino, WriteKind::WriteBack, Target::Range(range))
    }

    fn enqueue(self: &Arc<Self>, ino: Ino, kind: WriteKind, target: Target) -> PendingWrite {
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        let inode = state.inodes.entry(ino).or_default();
        // A write-back proves that the kernel has pages of the file.
        inode.has_pages |= kind == WriteKind::WriteBack;
        inode.in_flight.push(InFlight { id, kind, target });
        PendingWrite { overlay: self.clone(), ino, id }
    }
}

/// A write or write-back, which is in flight until this is dropped.
pub struct PendingWrite {
    overlay: Arc<Overlay>,
    ino: Ino,
    id: u64,
}

impl PendingWrite {
    /// Wait until this request may be sent. A write waits for the earlier write-backs that overlap it, and a write-back
    /// for such writes. Requests wait only for earlier ones, so there is no deadlock.
    pub async fn wait_in_queue(&self) {
        loop {
            let ended = self.overlay.ended.notified();
            if self.is_first() {
                return;
            }
            ended.await;
        }
    }

    /// Whether every earlier request that this one must wait for has ended.
    fn is_first(&self) -> bool {
        let state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get(&self.ino) else { return true };
        let Some(own) = inode.in_flight.iter().find(|write| write.id == self.id) else { return true };
        !inode.in_flight.iter().any(|other| other.blocks(own))
    }

    /// The bytes to send for a write-back of these pages: where the pages lack bytes of remembered writes, those bytes
    /// are put in. Must be called after [`PendingWrite::wait_in_queue`].
    pub fn with_newer_writes(&self, offset: u64, pages: Bytes) -> Bytes {
        let state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get(&self.ino) else { return pages };
        if inode.completed.is_empty() {
            return pages;
        }

        let range = offset..offset.saturating_add(pages.len() as u64);
        // The kernel zeroes the part of a page that lies after the end of the file. If its file size was outdated, it
        // has thereby erased the bytes of an append. `zeroed` has the ranges in which that may have happened.
        let zeroed = inode.zeroed(offset, &pages, self.overlay.page_bytes);
        let mut parts = inode.completed.iter().flat_map(|write| write.newer_parts(&range, &zeroed)).peekable();
        if parts.peek().is_none() {
            return pages;
        }

        let mut pages = BytesMut::from(pages);
        for (at, bytes) in parts {
            // `newer_parts` returns only parts within `range`, which begins at `offset`.
            let from = (at - offset) as usize;
            pages[from..from + bytes.len()].copy_from_slice(bytes);
        }
        pages.freeze()
    }

    /// Remember that the write has put `data` at `offset`, if the kernel may have pages of the file. `version` and
    /// `size` are those of the file after the write. Must be called before the kernel gets the reply, and within a
    /// tokio runtime.
    pub fn completed(self, offset: u64, version: LogIndex, size: u64, data: Bytes) {
        let mut state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get_mut(&self.ino) else { return };
        if !inode.has_pages || data.is_empty() {
            return;
        }

        let range = offset..offset.saturating_add(data.len() as u64);
        // A write that reaches the end of the file may have been an append, whose bytes the kernel may zero.
        let is_at_end = range.end == size;
        let not_yet_read = Vec::from([range.clone()]);
        let still_in_file = Vec::from([range]);
        let write = Completed { id: self.id, version, offset, data, is_at_end, not_yet_read, still_in_file };
        let bytes = write.bytes();
        // Writes may complete in another order than the cluster has applied them, so sort them by version.
        let position = inode.completed.partition_point(|other| other.version < version);
        inode.completed.insert(position, write);
        state.bytes += bytes;

        let now = Instant::now();
        state.remembered.push_back(Remembered { since: now, ino: self.ino, id: self.id });
        state.forget_old(now);
        if !state.is_sweeping {
            state.is_sweeping = true;
            tokio::spawn(self.overlay.clone().sweep());
        }
    }
}

impl Drop for PendingWrite {
    fn drop(&mut self) {
        let mut state = self.overlay.state.lock();
        if let Some(inode) = state.inodes.get_mut(&self.ino) {
            inode.in_flight.retain(|write| write.id != self.id);
        }
        state.remove_idle(self.ino);
        drop(state);
        self.overlay.ended.notify_waiters();
    }
}
