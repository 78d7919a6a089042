//! The ranges of one file that one requester has locked.

use keelfs_fs::LockRange;

/// Limit of ranges that are recorded for one requester. If there are more, they count as one lock on the whole file.
pub const RANGES_MAX: usize = 64;
pub const WHOLE_FILE: LockRange = LockRange { start: 0, end: u64::MAX };

/// The ranges that were granted and not unlocked since. They include everything that is held, and may include more.
#[derive(Debug, Default)]
pub struct GrantedRanges(Vec<LockGrant>);

#[derive(Clone, Copy, Debug)]
pub struct LockGrant {
    /// The mount numbers its grants on all inodes in ascending order.
    pub number: u64,
    pub range: LockRange,
}

impl GrantedRanges {
    pub fn is_any(&self) -> bool {
        !self.0.is_empty()
    }

    /// Remove all ranges. Returns whether there were any.
    pub fn take(&mut self) -> bool {
        !std::mem::take(&mut self.0).is_empty()
    }

    pub fn add(&mut self, grant: LockGrant) {
        // The new grant replaces the older ones that it covers, whatever their mode.
        self.0.retain(|older| !(grant.range.start <= older.range.start && older.range.end <= grant.range.end));
        self.0.push(grant);
        self.limit();
    }

    /// Remove this range from the grants with numbers up to `up_to`. Later grants may have overtaken the unlock, and
    /// stay.
    pub fn unlocked(&mut self, range: LockRange, up_to: u64) {
        let (older, mut left): (Vec<LockGrant>, Vec<LockGrant>) =
            self.0.iter().partition(|grant| grant.number <= up_to);
        for grant in older {
            left.extend(outside(grant.range, range).map(|part| LockGrant { range: part, ..grant }));
        }
        self.0 = left;
        self.limit();
    }

    /// Replace too many ranges by one that covers the whole file.
    fn limit(&mut self) {
        if self.0.len() > RANGES_MAX {
            let number = self.0.iter().map(|grant| grant.number).max().unwrap_or_default();
            self.0 = vec![LockGrant { number, range: WHOLE_FILE }];
        }
    }
}

/// The parts of `range` before and after `other`. Both ends belong to a range.
fn outside(range: LockRange, other: LockRange) -> impl Iterator<Item = LockRange> {
    let before = other.start.checked_sub(1).map(|last| LockRange { end: range.end.min(last), ..range });
    let after = other.end.checked_add(1).map(|first| LockRange { start: range.start.max(first), ..range });
    before.into_iter().chain(after).filter(|range| range.start <= range.end)
}
