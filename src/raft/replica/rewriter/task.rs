//! What the leader remembers while it defragments, and the policy that follows from it.
//!
//! File data stays in the log, in the *body* of the entry that wrote it. So small writes scatter a file over many
//! bodies, in pieces called *extents*. To [defragment](super) the file, the leader *rewrites* a range: it copies the
//! data into the body of one new entry. From time to time, a *scan* looks for such ranges.
//!
//! While a disk is short of space, the leader also *evacuates* bodies: it rewrites the little that files still use of a
//! body, so that the whole body can be freed.
//!
//! The [`RewritePolicy`] decides what is worth a rewrite. It needs to know which files are still being written, which
//! bodies cannot be read, and whether disks and memory have room.

use crate::replica::Replica;
use keelfs_fs::LogIndex;
use keelfs_fs::fragmentation::{FragmentationTracker, RewritePolicy, SpareCapacity};
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// A file is *idle* if it has not been written for so long.
pub(super) const IDLE_TIME: Duration = Duration::from_secs(30);

/// What a leader remembers between its rewrites. The next leader begins anew.
pub(super) struct Rewriter<'a> {
    pub(super) replica: &'a Replica,
    /// For tests: all written data counts as fragmented ([`crate::Rewriting::Always`]).
    pub(super) is_eager: bool,
    /// The fragmented ranges that the scans have found.
    pub(super) tracker: FragmentationTracker,
    /// The indexes at the last scan.
    pub(super) scanned: ScannedAt,
    /// The earliest time for the next scan.
    pub(super) next_scan: Instant,
    /// Earlier times, each with the index that was applied then, oldest first. Only the first may be older than
    /// [`IDLE_TIME`]. This is never empty.
    pub(super) applied_history: VecDeque<(Instant, LogIndex)>,
    /// No disk was short of space at the last scan.
    pub(super) has_space: bool,
    /// How many more bytes of memory the snapshots of the tree may take. A rewrite uses up some of that, because a
    /// snapshot keeps the extents that the rewrite replaces in the file.
    pub(super) spare_memory: u64,
    /// When `spare_memory` is counted again.
    pub(super) next_count: Instant,
    /// Avoids repeating a search that has found no body to evacuate. The value is the last purged entry at that search.
    /// Only the bodies of purged entries can be freed, so a further purge brings new candidates. Large deletions may do
    /// so too, so a scan that visits all extents resets the value to `None`.
    pub(super) nothing_to_evacuate_at: Option<LogIndex>,
    /// The bodies that the last evacuation has emptied, and that the log has not freed yet.
    pub(super) evacuated: BTreeSet<LogIndex>,
    /// The bodies of which no node has an intact copy.
    pub(super) unreadable: BTreeSet<LogIndex>,
    /// The entry that was applied when the last rewrite ended. Later entries show how much clients have written since.
    pub(super) last_rewrite: LogIndex,
    /// The bytes of recently written files that may be rewritten without a pause. Each byte that clients write adds
    /// one, up to a limit ([`super::pace`]).
    pub(super) credit_bytes: u64,
}

/// The two indexes on which the result of a scan depends, besides the free space.
#[derive(Default, PartialEq, Eq)]
pub(super) struct ScannedAt {
    pub(super) applied: LogIndex,
    /// See [`Rewriter::idle_after`].
    pub(super) idle_after: LogIndex,
}

impl Rewriter<'_> {
    pub(super) fn new(replica: &Replica, is_eager: bool) -> Rewriter<'_> {
        let now = Instant::now();
        Rewriter {
            replica,
            is_eager,
            tracker: FragmentationTracker::default(),
            scanned: ScannedAt::default(),
            next_scan: now,
            // A new leader does not know when files were written. The index 0 makes all written files count as busy
            // until `IDLE_TIME` has passed.
            applied_history: VecDeque::from([(now, LogIndex(0))]),
            has_space: false,
            spare_memory: 0,
            next_count: now,
            nothing_to_evacuate_at: None,
            evacuated: BTreeSet::new(),
            unreadable: BTreeSet::new(),
            last_rewrite: replica.state().applied(),
            credit_bytes: 0,
        }
    }

    /// Record which entry is applied now, and forget the records that [`Rewriter::idle_after`] no longer needs.
    pub(super) fn record_applied(&mut self) {
        self.applied_history.push_back((Instant::now(), self.replica.state().applied()));
        while self.applied_history.get(1).is_some_and(|(time, _)| time.elapsed() >= IDLE_TIME) {
            self.applied_history.pop_front();
        }
    }

    /// The entry that was applied [`IDLE_TIME`] ago. A file is idle if it was not written after this entry.
    pub(super) fn idle_after(&self) -> LogIndex {
        let (_, applied) = self.applied_history[0];
        applied
    }

    /// Call `ask` with the policy, which decides what is worth a rewrite in the current state, and with the tracker.
    pub(super) fn with_policy<T>(&mut self, ask: impl FnOnce(&RewritePolicy, &mut FragmentationTracker) -> T) -> T {
        let state = &self.replica.state();
        let log = &self.replica.parts.log;
        let idle_after = self.idle_after();
        // The policy takes a body without a length as unreadable, and plans no rewrite of it.
        let body_length = &|index: LogIndex| log.body_length(index.0).filter(|_| !self.unreadable.contains(&index));
        let room = match (self.has_space, self.spare_memory) {
            (false, _) => SpareCapacity::NoSpace,
            (true, 0) => SpareCapacity::NoMemory,
            (true, _) => SpareCapacity::Plenty,
        };
        // `rested` is the policy's name for `idle_after`.
        let policy = RewritePolicy { state, body_length, room, rested: idle_after, is_eager: self.is_eager };
        ask(&policy, &mut self.tracker)
    }
}
