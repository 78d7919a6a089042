//! Which entries a segment holds or truncates.
//!
//! A truncation erases nothing on disk. It is a record of its own, and each start applies it again to the entries
//! before it. For example, segment 7 holds entry 42, and segment 8 truncates the log from 42 on. If segment 8 were
//! removed before segment 7, a restart would find entry 42 again. So a segment must stay while it truncates entries of
//! an older segment. [`IndexBounds`] shows when that may be so.

use std::sync::atomic::{AtomicU64, Ordering};

use super::format::{RecordKind, SealRow};

pub struct IndexBounds {
    /// One more than the highest index of an entry; 0 without entries.
    entries_end: AtomicU64,
    /// The lowest truncated index; `u64::MAX` without a truncation.
    truncated_from: AtomicU64,
}

impl Default for IndexBounds {
    fn default() -> IndexBounds {
        IndexBounds { entries_end: AtomicU64::new(0), truncated_from: AtomicU64::new(u64::MAX) }
    }
}

impl IndexBounds {
    pub fn add(&self, row: &SealRow) {
        // The row of a truncation names the last entry that stays, so `next` is the first truncated index. If no entry
        // stays, the row has the index `u64::MAX`, which wraps to 0.
        let next = row.id.index.wrapping_add(1);
        match row.kind {
            RecordKind::Truncate => self.truncated_from.fetch_min(next, Ordering::Relaxed),
            RecordKind::Entry | RecordKind::Repair => self.entries_end.fetch_max(next, Ordering::Relaxed),
            _ => return,
        };
    }

    pub fn entries_end(&self) -> u64 {
        self.entries_end.load(Ordering::Relaxed)
    }

    pub fn is_empty(&self) -> bool {
        self.entries_end() == 0 && !self.truncates()
    }

    pub fn truncates(&self) -> bool {
        self.truncates_below(u64::MAX)
    }

    /// Whether a truncation may affect older segments, whose highest [`entries_end`](Self::entries_end) is `older_end`.
    pub fn truncates_below(&self, older_end: u64) -> bool {
        self.truncated_from.load(Ordering::Relaxed) < older_end
    }
}
