//! Decides up to which entry the log is purged.
//!
//! The entries that the Raft snapshot covers are no longer needed for a restart. But the last ones are kept, so that a
//! follower that was down for a short time can catch up with entries.
//!
//! openraft panics if an entry is purged before it is applied (its issue 2116). In 0.10.2, the purges of this task
//! cannot cause that. A snapshot covers only applied entries, and a triggered purge never passes the snapshot, and
//! waits until the snapshot exists (`Condition::Snapshot`). Before a purge, openraft also drops any pending replies to
//! the proposers of the purged entries. The entries that are kept are a further margin.

use super::task::Housekeeping;

/// The entries that are kept before the snapshot while space is short.
const SHORT_KEEP_ENTRIES: u64 = 10;

impl Housekeeping {
    /// The last entry that may be purged. The entries just before the snapshot are kept for followers that lag: between
    /// `keep_entries_min` and `keep_entries` of them, depending on their size. While space is short, only a few are
    /// kept.
    pub(super) fn purge_point(&self, snapshot: u64, is_short: bool) -> u64 {
        let end = snapshot.min(self.parts.published.applied().0);
        if is_short {
            return end.saturating_sub(SHORT_KEEP_ENTRIES.min(self.tuning.keep_entries_min));
        }
        // A binary search between the two limits, for the first index after which the log has at most `keep_bytes`.
        let mut low = end.saturating_sub(self.tuning.keep_entries);
        let mut high = end.saturating_sub(self.tuning.keep_entries_min);
        while low < high {
            let middle = low + (high - low) / 2;
            if self.parts.log.bytes_since(middle) <= self.tuning.keep_bytes { high = middle } else { low = middle + 1 }
        }
        low
    }
}
