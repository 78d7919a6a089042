//! The ranges of one file that one requester has locked.
//!
//! The cluster has the exact locks. These records may cover more, which costs a needless release, but never less, which
//! would leave a lock behind.

use keelfs_fs::LockRange;

/// More ranges count as one lock on the whole file.
pub const RANGES_MAX: usize = 64;
pub const WHOLE_FILE: LockRange = LockRange { start: 0, end: u64::MAX };

#[derive(Debug, Default)]
pub struct GrantedRanges(Vec<LockGrant>);

#[derive(Clone, Copy, Debug)]
pub struct LockGrant {
    pub number: u64,
    pub range: LockRange,
}

impl GrantedRanges {
    pub fn is_any(&self) -> bool {
        !self.0.is_empty()
    }

    pub fn clear(&mut self) {
        self.0 = Vec::new();
    }

    pub fn add(&mut self, grant: LockGrant) {
        // The new grant replaces the older ones that it covers, whatever their mode.
        self.0.retain(|older| !covers(grant.range, older.range));
        self.0.push(grant);
        self.merge_if_too_many();
    }

    /// `up_to` is the number of the latest grant when the unlock was sent. Another thread may have locked the range
    /// again meanwhile, and the cluster may have applied that lock after the unlock. So grants with higher numbers
    /// stay.
    pub fn unlocked(&mut self, range: LockRange, up_to: u64) {
        let (older, newer): (Vec<LockGrant>, Vec<LockGrant>) = self.0.iter().partition(|grant| grant.number <= up_to);
        self.0 = newer;
        for grant in older {
            self.0.extend(outside(grant.range, range).map(|part| LockGrant { range: part, ..grant }));
        }
        self.merge_if_too_many();
    }

    fn merge_if_too_many(&mut self) {
        if self.0.len() > RANGES_MAX {
            // With a lower number, `unlocked` could cut the merged grant for an unlock that was sent before the newest
            // grant.
            let number = self.0.iter().map(|grant| grant.number).max().unwrap_or_default();
            self.0 = vec![LockGrant { number, range: WHOLE_FILE }];
        }
    }
}

fn covers(outer: LockRange, inner: LockRange) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

/// The parts of `range` before and after `other`. A `LockRange` includes both its `start` and its `end`.
fn outside(range: LockRange, other: LockRange) -> impl Iterator<Item = LockRange> {
    let before = other.start.checked_sub(1).map(|last| LockRange { end: range.end.min(last), ..range });
    let after = other.end.checked_add(1).map(|first| LockRange { start: range.start.max(first), ..range });
    before.into_iter().chain(after).filter(|range| range.start <= range.end)
}
