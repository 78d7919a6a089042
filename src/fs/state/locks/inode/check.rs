//! The check of the invariants L1 to L6, which the comment of [`InodeLocks`] lists.

use super::held::InodeLocks;
use super::relations::{conflicts, order, overlap, overlap_or_adjacent, same_owner};
use crate::{Broken, LockHolder, LockMode, LockOwner, LockRange, ensure};
use keelfs_base::limits::LOCKS_PER_INODE_MAX;

impl InodeLocks {
    pub fn check(&self) -> Result<(), Broken> {
        let mut all = self.held.iter().map(|held| &held.lock).chain(&self.waiting);
        ensure("L1", all.all(is_valid), || "a lock has an invalid range or mode".into())?;

        let in_order = self.held.is_sorted_by(|a, b| order(&a.lock) < order(&b.lock));
        ensure("L2", in_order, || "held locks are out of order".into())?;
        ensure("L2", !self.has_held_pair(should_be_merged), || {
            "ranges of one owner overlap or should be merged".into()
        })?;
        ensure("L3", !self.has_held_pair(conflicts), || "two held locks conflict".into())?;

        let all_blocked = self.waiting.iter().enumerate().all(|(position, waiter)| self.is_blocked(position, waiter));
        ensure("L4", all_blocked, || "a waiter is not blocked".into())?;

        let generations_fit = self.held.iter().all(|held| held.generation <= self.generation);
        ensure("L5", generations_fit, || "a lock has a higher generation than the inode".into())?;
        ensure("L6", self.weight() <= LOCKS_PER_INODE_MAX, || "too many locks".into())
    }

    fn has_held_pair(&self, test: fn(&LockHolder, &LockHolder) -> bool) -> bool {
        self.held.iter().enumerate().any(|(position, first)| {
            let mut later = self.held.iter().skip(position.saturating_add(1));
            later.any(|second| test(&first.lock, &second.lock))
        })
    }
}

fn is_valid(lock: &LockHolder) -> bool {
    let whole = LockRange { start: 0, end: u64::MAX };
    let suits_family = matches!(lock.owner, LockOwner::Posix(_)) || lock.range == whole;
    lock.range.start <= lock.range.end && lock.mode != LockMode::Unlock && suits_family
}

fn should_be_merged(a: &LockHolder, b: &LockHolder) -> bool {
    let adjoin_in_one_mode = a.mode == b.mode && overlap_or_adjacent(a.range, b.range);
    same_owner(a, b) && (overlap(a.range, b.range) || adjoin_in_one_mode)
}
