//! Finds the parts of files that the leader should [defragment](super), and the bodies that it should evacuate.

use super::task::{Rewriter, ScannedAt};
use crate::base::blocking::compute;
use keelfs_fs::{LogIndex, Rewrite};
use std::time::{Duration, Instant};

/// Scans must take only a small share of the time.
const SCAN_INTERVAL_FACTOR: u32 = 30;
/// A disk is short of space if less than this is free.
const ROOM_BYTES: u64 = 1 << 30;
/// A disk is also short of space if less is free than the size of the log divided by this.
const ROOM_PARTS: u64 = 4;
/// One evacuation may write an eighth of the free space, within these limits. On a full disk, it uses the reserve.
const EVACUATION_BYTES_MIN: u64 = 4 << 20;
const EVACUATION_BYTES_MAX: u64 = 256 << 20;
/// An evacuation needs so much free space, including the reserve. The rest of the reserve is for deletions.
const RESERVE_BYTES_MIN: u64 = 32 << 20;
/// How often a scan counts the memory that snapshots of the tree may still take.
const COUNT_INTERVAL: Duration = Duration::from_secs(60);

impl Rewriter<'_> {
    /// Scan the files and update the tracker, if that is due and something may have changed. Returns the rewrites of an
    /// evacuation, if a disk is short of space.
    pub(super) fn scan_if_due(&mut self) -> Vec<Rewrite> {
        let began = Instant::now();
        // A scan finds something new only if an entry was applied, or if a further file has become idle.
        let current = ScannedAt { applied: self.replica.state().applied(), idle_after: self.idle_after() };
        // While a disk is short of space, scans go on anyway: space may have been freed, or an evacuation may be due.
        let has_nothing_new = current == self.scanned && self.has_space;
        if began < self.next_scan || has_nothing_new {
            return Vec::new();
        }
        let evacuation = compute(|| {
            self.measure_room();
            // The tracker visits all extents after a large change, such as the deletion of much data. Then a search for
            // bodies to evacuate is worth repeating too.
            let has_visited_all_extents = self.with_policy(|policy, tracker| tracker.update(policy));
            if has_visited_all_extents {
                self.nothing_to_evacuate_at = None;
            }
            self.plan_evacuation()
        });
        self.scanned = current;
        self.next_scan = began + SCAN_INTERVAL_FACTOR * began.elapsed();
        evacuation
    }

    fn measure_room(&mut self) {
        let parts = &self.replica.parts;
        let needed = if self.is_eager { 0 } else { ROOM_BYTES.max(parts.log.bytes_on_disk() / ROOM_PARTS) };
        self.has_space = parts.disks.least_free() > needed;
        if Instant::now() >= self.next_count {
            self.spare_memory = self.replica.state().spare_snapshot_memory();
            self.next_count = Instant::now() + COUNT_INTERVAL;
        }
    }

    fn plan_evacuation(&mut self) -> Vec<Rewrite> {
        let state = self.replica.state();
        let log = &self.replica.parts.log;
        // The next evacuation waits until the log has freed the bodies that the last one has emptied. That may take
        // long if a backup still reads them.
        self.evacuated.retain(|index| log.has_body(index.0) && !state.refers_to(*index));
        // The log frees only the bodies of purged entries, so evacuating later ones would gain nothing yet.
        let purged = LogIndex(log.state().last_purged.map_or(0, |id| id.index));
        if !self.is_evacuation_due(purged) || log.free_space().with_reserve < RESERVE_BYTES_MIN {
            return Vec::new();
        }

        let budget = (self.replica.parts.disks.least_free() / 8).clamp(EVACUATION_BYTES_MIN, EVACUATION_BYTES_MAX);
        let rewrites = self.with_policy(|policy, _| policy.rewrites_for_full_disks(purged, budget));
        self.evacuated = rewrites.iter().flat_map(|rewrite| &rewrite.extents).map(|extent| extent.index).collect();
        self.nothing_to_evacuate_at = rewrites.is_empty().then_some(purged);
        rewrites
    }

    /// `purged` is the last purged entry.
    fn is_evacuation_due(&self, purged: LogIndex) -> bool {
        if self.has_space {
            return false;
        }
        let is_last_evacuation_freed = self.evacuated.is_empty();
        let may_find_candidates = self.nothing_to_evacuate_at != Some(purged);
        is_last_evacuation_freed && may_find_candidates
    }
}
