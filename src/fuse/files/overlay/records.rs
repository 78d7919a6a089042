//! The records of the overlay, which are limited in bytes and in time. For most files nothing is remembered, because
//! the kernel has cached no pages of them.

use super::completed::Completed;
use super::ranges::intersection;
use keelfs_fs::Ino;
use std::collections::{HashMap, VecDeque};
use std::ops::Range;
use std::time::{Duration, Instant};

pub(super) const REMEMBERED_BYTES_MAX: usize = 16 << 20;
/// How long a write is remembered after its reply. The kernel drops the outdated pages as soon as it processes the
/// reply, but that may be delayed.
pub(super) const REMEMBERED_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub(super) struct OverlayState {
    pub(super) inodes: HashMap<Ino, InodeWrites>,
    /// Oldest first. If a write is forgotten early, its item stays here, and expires without effect.
    pub(super) remembered: VecDeque<Remembered>,
    /// The sum of [`Completed::bytes`] over all remembered writes.
    pub(super) bytes: usize,
    /// Ids rise in the order of arrival.
    pub(super) next_id: u64,
    pub(super) is_sweeping: bool,
}

pub(super) struct Remembered {
    pub(super) since: Instant,
    pub(super) ino: Ino,
    pub(super) id: u64,
}

#[derive(Default)]
pub(super) struct InodeWrites {
    /// The kernel may have cached pages since the inode was opened.
    pub(super) has_pages: bool,
    /// The offsets of the page reads in flight.
    pub(super) page_reads: Vec<u64>,
    /// In the order of arrival.
    pub(super) in_flight: Vec<InFlight>,
    /// In the order in which they took effect.
    pub(super) completed: Vec<Completed>,
}

impl InodeWrites {
    fn is_idle(&self) -> bool {
        let has_requests = !self.page_reads.is_empty() || !self.in_flight.is_empty();
        let has_records = self.has_pages || !self.completed.is_empty();
        !has_requests && !has_records
    }
}

pub(super) struct InFlight {
    pub(super) id: u64,
    pub(super) kind: WriteKind,
    pub(super) target: Target,
}

pub(super) enum Target {
    Range(Range<u64>),
    /// The offset is not known yet.
    Append,
}

impl Target {
    fn may_overlap(&self, other: &Target) -> bool {
        match (self, other) {
            (Target::Range(one), Target::Range(other)) => !intersection(one, other).is_empty(),
            (Target::Append, _) | (_, Target::Append) => true,
        }
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum WriteKind {
    Write,
    WriteBack,
}

impl InFlight {
    pub(super) fn blocks(&self, other: &InFlight) -> bool {
        let is_earlier = self.id < other.id;
        let conflicts = self.kind != other.kind && self.target.may_overlap(&other.target);
        is_earlier && conflicts
    }
}

impl OverlayState {
    pub(super) fn forget_old(&mut self, now: Instant) {
        while let Some(&Remembered { since, ino, id }) = self.remembered.front() {
            let is_over_limit = self.bytes > REMEMBERED_BYTES_MAX;
            let is_old = now.duration_since(since) >= REMEMBERED_TIME;
            let is_due = is_old || is_over_limit;
            if !is_due {
                break;
            }
            self.remembered.pop_front();
            if self.is_being_read(ino) && !is_over_limit {
                // The page read may still return bytes from before the write.
                self.remembered.push_back(Remembered { since: now, ino, id });
            } else {
                self.forget(ino, id);
            }
        }
    }

    fn is_being_read(&self, ino: Ino) -> bool {
        self.inodes.get(&ino).is_some_and(|inode| !inode.page_reads.is_empty())
    }

    fn forget(&mut self, ino: Ino, id: u64) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        let forgotten: usize = inode.completed.extract_if(.., |write| write.id == id).map(|write| write.bytes()).sum();
        self.bytes -= forgotten;
        self.remove_idle(ino);
    }

    pub(super) fn forget_unneeded(&mut self, ino: Ino) {
        let Some(inode) = self.inodes.get_mut(&ino) else { return };
        let unneeded = inode.completed.extract_if(.., |write| !write.is_needed());
        let forgotten: usize = unneeded.map(|write| write.bytes()).sum();
        self.bytes -= forgotten;
    }

    pub(super) fn remove_idle(&mut self, ino: Ino) {
        if self.inodes.get(&ino).is_some_and(InodeWrites::is_idle) {
            self.inodes.remove(&ino);
        }
    }
}
