//! Decides up to which entry the log is purged.
//!
//! A purge never reaches an entry that is not applied, on which openraft would panic (its issue 2116). A snapshot
//! covers only applied entries, and openraft 0.10.2 carries out a requested purge only up to the snapshot, and only
//! once the snapshot exists (`Condition::Snapshot`). It also first drops any pending replies to the proposers of the
//! purged entries. As a further margin, `purge_point` counts back from the last applied entry if that is before the
//! snapshot.

use super::task::Housekeeping;

/// The entries that are kept before the snapshot while space is short.
const SHORT_KEEP_ENTRIES: u64 = 10;

impl Housekeeping {
    /// The last entry that may be purged, if the newest snapshot is at the index `snapshot`.
    pub(super) fn purge_point(&self, snapshot: u64, is_space_short: bool) -> u64 {
        let end = snapshot.min(self.parts.published.applied().0);
        if is_space_short {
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
