//! Orders writes and write-backs, and copies remembered writes into the pages that lack them.

use super::completed::Completed;
use super::records::{InFlight, Remembered, Target, WriteKind};
use super::shared::Overlay;
use bytes::{Bytes, BytesMut};
use keelfs_fs::{Ino, LogIndex};
use std::ops::Range;
use std::sync::Arc;
use std::time::Instant;

impl Overlay {
    /// `range` is `None` for an append. Must be called in the order of arrival.
    pub fn write_arrived(self: &Arc<Self>, ino: Ino, range: Option<Range<u64>>) -> PendingWrite {
        self.enqueue(ino, WriteKind::Write, range.map_or(Target::Append, Target::Range))
    }

    /// Must be called in the order of arrival.
    pub fn write_back_arrived(self: &Arc<Self>, ino: Ino, range: Range<u64>) -> PendingWrite {
        self.enqueue(ino, WriteKind::WriteBack, Target::Range(range))
    }

    fn enqueue(self: &Arc<Self>, ino: Ino, kind: WriteKind, target: Target) -> PendingWrite {
        let mut state = self.state.lock();
        let id = state.next_id;
        state.next_id += 1;
        let inode = state.inodes.entry(ino).or_default();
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
    /// Wait until this request may be sent. Requests wait only for earlier ones, so there is no deadlock.
    pub async fn wait_in_queue(&self) {
        loop {
            let ended = self.overlay.ended.notified();
            if self.is_first() {
                return;
            }
            ended.await;
        }
    }

    fn is_first(&self) -> bool {
        let state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get(&self.ino) else { return true };
        let Some(own) = inode.in_flight.iter().find(|write| write.id == self.id) else { return true };
        !inode.in_flight.iter().any(|other| other.blocks(own))
    }

    /// The bytes to send for a write-back of these pages. Must be called after [`PendingWrite::wait_in_queue`].
    pub fn with_newer_writes(&self, offset: u64, pages: Bytes) -> Bytes {
        let state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get(&self.ino) else { return pages };
        if inode.completed.is_empty() {
            return pages;
        }

        let range = offset..offset.saturating_add(pages.len() as u64);
        let zeroed = inode.zeroed(offset, &pages, self.overlay.page_bytes);
        let mut parts = inode.completed.iter().flat_map(|write| write.newer_parts(&range, &zeroed)).peekable();
        if parts.peek().is_none() {
            return pages;
        }

        let mut pages = BytesMut::from(pages);
        for (at, bytes) in parts {
            let from = (at - offset) as usize;
            pages[from..from + bytes.len()].copy_from_slice(bytes);
        }
        pages.freeze()
    }

    /// `version` and `size` are those of the file after the write. Must be called before the kernel gets the reply, and
    /// within a tokio runtime.
    pub fn completed(self, offset: u64, version: LogIndex, size: u64, data: Bytes) {
        let mut state = self.overlay.state.lock();
        let Some(inode) = state.inodes.get_mut(&self.ino) else { return };
        if !inode.has_pages || data.is_empty() {
            return;
        }

        let range = offset..offset.saturating_add(data.len() as u64);
        let is_at_end = range.end == size;
        let not_yet_read = Vec::from([range.clone()]);
        let still_in_file = Vec::from([range]);
        let write = Completed { id: self.id, version, offset, data, is_at_end, not_yet_read, still_in_file };
        let bytes = write.bytes();
        // Writes may complete in another order than the cluster has applied them.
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
