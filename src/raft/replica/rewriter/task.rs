//! What the leader remembers while it defragments, and the policy that follows from it.

use crate::replica::Replica;
use keelfs_fs::LogIndex;
use keelfs_fs::fragmentation::{FragmentationTracker, RewritePolicy, SpareCapacity};
use std::collections::{BTreeSet, VecDeque};
use std::time::{Duration, Instant};

/// A file is *idle* if it has not been written for so long.
pub(super) const IDLE_TIME: Duration = Duration::from_secs(30);

/// The next leader begins anew.
pub(super) struct Rewriter<'a> {
    pub(super) replica: &'a Replica,
    /// For tests: all written data counts as fragmented ([`crate::Rewriting::Always`]).
    pub(super) is_eager: bool,
    pub(super) tracker: FragmentationTracker,
    pub(super) scanned: ScannedAt,
    pub(super) next_scan: Instant,
    /// Earlier times, each with the index that was applied then, oldest first. Only the first may be older than
    /// [`IDLE_TIME`]. This is never empty.
    pub(super) applied_history: VecDeque<(Instant, LogIndex)>,
    /// No disk was short of space at the last scan.
    pub(super) has_space: bool,
    /// How many more bytes of memory the snapshots of the tree may take.
    pub(super) spare_memory: u64,
    /// When `spare_memory` is counted again.
    pub(super) next_count: Instant,
    /// The last purged entry at a search that has found no body to evacuate. The search is repeated when a further
    /// purge or a large deletion brings new candidates.
    pub(super) nothing_to_evacuate_at: Option<LogIndex>,
    /// The bodies that the last evacuation has emptied, and that the log has not freed yet.
    pub(super) evacuated: BTreeSet<LogIndex>,
    /// The bodies of which no node has an intact copy.
    pub(super) unreadable: BTreeSet<LogIndex>,
    /// The entry that was applied when the last rewrite ended.
    pub(super) last_rewrite: LogIndex,
    /// See [`super::pace`].
    pub(super) credit_bytes: u64,
}

/// The two indexes on which the result of a scan depends, besides the free space.
#[derive(Default, PartialEq, Eq)]
pub(super) struct ScannedAt {
    pub(super) applied: LogIndex,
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
        let policy = RewritePolicy { state, body_length, room, rested: idle_after, is_eager: self.is_eager };
        ask(&policy, &mut self.tracker)
    }
}
