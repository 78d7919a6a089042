//! The records that keep cached pages from undoing a `write(2)`, and when these records are forgotten.
//!
//! A `write(2)` bypasses the kernel's page cache, so a cached page may lack the written bytes. If a program changes
//! that page through a mapping, the kernel sends the whole page in a *write-back*, which would restore the old bytes.
//! So the mount *remembers* each completed write, to [lay it over such a page](super).
//!
//! The remembered writes are limited in bytes and in time. Nothing is remembered unless the kernel has cached pages of
//! the file since it was opened on this mount, which is rare.

use super::completed::Completed;
use super::ranges::intersection;
use keelfs_fs::Ino;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

/// Limit of the remembered writes of one mount, as the sum of their [`Completed::bytes`].
pub(super) const REMEMBERED_BYTES_MAX: usize = 16 << 20;
/// How long a write is remembered after its reply. The kernel drops the pages that the write has outdated as soon as it
/// processes the reply, but that may be delayed. While a page of the file is being read, the write is remembered
/// longer.
pub(super) const REMEMBERED_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct OverlayState {
    pub(super) inodes: HashMap<Ino, InodeWrites>,
    /// The order in which the remembered writes of all inodes expire, oldest first. If a write is forgotten early, as
    /// at a close, its item stays here, and expires without effect.
    pub(super) remembered: VecDeque<Remembered>,
    /// The memory that all remembered writes use.
    pub(super) bytes: usize,
    /// The id of the next write. Ids rise in the order of arrival.
    pub(super) next: u64,
    /// The task that forgets old writes is running.
    pub(super) is_sweeping: bool,
}

/// Refers to a [`Completed`] write, for its expiry.
pub(super) struct Remembered {
    pub(super) since: Instant,
    pub(super) ino: Ino,
    pub(super) id: u64,
}

/// The record of one inode. It is removed when all its fields are empty or false.
#[derive(Default)]
pub(super) struct InodeWrites {
    /// The kernel may have cached pages since the inode was opened.
    pub(super) has_pages: bool,
    /// The offsets of the *page reads* in flight: the requests with which the kernel fills its page cache.
    pub(super) page_reads: Vec<u64>,
    /// The writes and write-backs in flight, in the order of arrival.
    pub(super) in_flight: Vec<InFlight>,
    /// The remembered writes, in the order in which they took effect.
    pub(super) completed: Vec<Completed>,
}

/// A write or write-back in flight.
pub(super) struct InFlight {
    pub(super) id: u64,
    pub(super) kind: WriteKind,
    /// `None`: an append, whose offset is not known yet.
    pub(super) range: Option<Range<u64>>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteKind {
    /// A system call, which bypasses the page cache.
    Write,
    /// Pages of a mapping.
    WriteBack,
}

impl InFlight {
    /// Whether `later` must wait until this request has ended.
    pub(super) fn blocks(&self, later: &InFlight) -> bool {
        let overlap = match (&self.range, &later.range) {
            (Some(one), Some(other)) => !intersection(one, other).is_empty(),
            // An append, whose offset is unknown, may overlap anything.
            _ => true,
        };
        self.id < later.id && self.kind != later.kind && overlap
    }
}

impl OverlayState {
    /// Forget the writes that are too old, and the oldest ones while there are too many bytes.
    pub(super) fn forget_old(&mut self, now: Instant) {
        while let Some(&Remembered { since, ino, id }) = self.remembered.front() {
            let is_over_limit = self.bytes > REMEMBERED_BYTES_MAX;
            if now.duration_since(since) < REMEMBERED_TIME && !is_over_limit {
                break;
            }
            self.remembered.pop_front();
            match self.inodes.get(&ino) {
                // A page read in flight may still return bytes from before the write. So keep the write for another
                // round.
                Some(inode) if !inode.page_reads.is_empty() && !is_over_limit => {
                    self.remembered.push_back(Remembered { since: now, ino, id });
                }
                _ => self.forget(ino, id),
            }
        }
    }

    fn forget(&mut self, ino: Ino, id: u64) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        let forgotten: usize = inode.completed.extract_if(.., |write| write.id == id).map(|write| write.bytes()).sum();
        self.bytes -= forgotten;
        self.remove_idle(ino);
    }

    /// Forget the writes that no write-back can need any more. A write-back needs two kinds of parts of a write:
    ///
    /// * `unread` parts, which no page read has returned yet, so that a cached page may still have older bytes.
    /// * `current` parts, which the file still has. They repair a page in which [the kernel has zeroed](super::zeros)
    ///   bytes, because it took them to be beyond the end of the file.
    pub(super) fn forget_replaced(&mut self, ino: Ino) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        let is_replaced = |write: &mut Completed| write.unread.is_empty() && write.current.is_empty();
        let forgotten: usize = inode.completed.extract_if(.., is_replaced).map(|write| write.bytes()).sum();
        self.bytes -= forgotten;
    }

    pub(super) fn remove_idle(&mut self, ino: Ino) {
        let is_idle = |inode: &InodeWrites| {
            !inode.has_pages && inode.page_reads.is_empty() && inode.in_flight.is_empty() && inode.completed.is_empty()
        };
        if self.inodes.get(&ino).is_some_and(is_idle) {
            self.inodes.remove(&ino);
        }
    }
}
