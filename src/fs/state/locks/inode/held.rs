//! The locks of one inode, and the changes of its held ranges.

use super::relations::{Claimant, conflicts, hull, order, overlap, overlap_or_adjacent, remainder, same_owner};
use crate::{LockHolder, LockMode, LockOwner, LockRange, SessionId};
use keelfs_base::limits::LOCKS_PER_INODE_MAX;
use serde::{Deserialize, Serialize};

/// A waiter counts as so many locks towards [`LOCKS_PER_INODE_MAX`]. Its grant may split one held range of its owner
/// into three, which adds two locks, and a grant must not fail for lack of space.
const WAITER_WEIGHT: usize = 2;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct HeldLock {
    pub lock: LockHolder,
    pub generation: u64,
}

/// The locks of one inode. [`InodeLocks::check`] verifies these invariants:
///
/// L1  Every range starts at or before its end. No lock is held or waited for in mode `Unlock`. A flock covers the
///     whole file.
/// L2  Held locks are ordered by (start, session, owner). Ranges of one owner do not overlap, and are not adjacent if
///     they have the same mode.
/// L3  Held locks of different owners do not conflict.
/// L4  Every waiter is blocked by a held lock or by an earlier waiter.
/// L5  No held lock has a generation above that of the inode.
/// L6  The held locks, and [`WAITER_WEIGHT`] for each waiter, add up to at most [`LOCKS_PER_INODE_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeLocks {
    pub(super) held: Vec<HeldLock>,
    /// In the order of arrival.
    pub(super) waiting: Vec<LockHolder>,
    /// The fencing token of the last exclusive grant. 0: there was none.
    pub(super) generation: u64,
}

impl InodeLocks {
    pub fn generation(&self) -> u64 {
        self.generation
    }

    pub fn held(&self) -> &[HeldLock] {
        &self.held
    }

    pub fn waiting(&self) -> &[LockHolder] {
        &self.waiting
    }

    /// The held lock with the lowest start that conflicts with this request.
    pub fn conflict(&self, request: &LockHolder) -> Option<&HeldLock> {
        self.held.iter().find(|held| conflicts(&held.lock, request))
    }

    /// Add a held lock. It replaces other locks of its owner in the range, and is merged with adjacent ones of the same
    /// mode. Returns the fencing token, which the whole merged range gets. A shared grant gets the token of the inode's
    /// last exclusive grant.
    pub fn grant(&mut self, request: &LockHolder, next_token: u64) -> u64 {
        if request.mode == LockMode::Exclusive {
            self.generation = self.generation.saturating_add(1).max(next_token);
        }
        self.clear(request);

        let adjoins = |held: &mut HeldLock| {
            same_owner(&held.lock, request)
                && held.lock.mode == request.mode
                && overlap_or_adjacent(held.lock.range, request.range)
        };
        let mut merged = *request;
        for neighbour in self.held.extract_if(.., adjoins) {
            merged.range = hull(merged.range, neighbour.lock.range);
        }
        self.insert(HeldLock { lock: merged, generation: self.generation });
        self.generation
    }

    /// Release the range of this request, whatever its mode.
    pub fn unlock(&mut self, request: &LockHolder) {
        self.clear(request);
    }

    /// Release all locks of an owner that has closed the file. This also cancels the requests of a flock owner, because
    /// its last descriptor was closed. The requests of a POSIX owner remain, because another thread of the process may
    /// be waiting on another descriptor.
    pub fn release(&mut self, claimant: Claimant) {
        self.held.retain(|held| Claimant::of(&held.lock) != claimant);
        if matches!(claimant.owner, LockOwner::Flock(_)) {
            self.waiting.retain(|waiter| Claimant::of(waiter) != claimant);
        }
    }

    pub fn end_session(&mut self, session: SessionId) {
        self.held.retain(|held| held.lock.session != session);
        self.waiting.retain(|waiter| waiter.session != session);
    }

    /// The highest fencing token of the owner's locks, if together they cover the whole range, whatever their modes
    /// are.
    pub fn covered(&self, claimant: Claimant, range: LockRange) -> Option<u64> {
        let own = self.held.iter().filter(|held| Claimant::of(&held.lock) == claimant);
        let mut first_uncovered = range.start;
        let mut newest = 0;
        // The locks are sorted by their start (L2), so no later lock can fill a gap before the current one.
        for held in own.filter(|held| held.lock.range.end >= range.start) {
            if held.lock.range.start > first_uncovered {
                return None;
            }
            newest = newest.max(held.generation);
            if held.lock.range.end >= range.end {
                return Some(newest);
            }
            first_uncovered = held.lock.range.end.saturating_add(1);
        }
        None
    }

    /// Remove the range of the request from the held locks of its owner.
    pub(super) fn clear(&mut self, request: &LockHolder) {
        let (own, others): (Vec<HeldLock>, Vec<HeldLock>) =
            self.held.iter().partition(|held| is_replaced_by(held, request));
        if own.is_empty() {
            return;
        }
        self.held = others;
        for held in own {
            let parts = remainder(held.lock.range, request.range);
            for range in parts.into_iter().flatten() {
                self.insert(HeldLock { lock: LockHolder { range, ..held.lock }, ..held });
            }
        }
    }

    fn insert(&mut self, held: HeldLock) {
        let position = self.held.partition_point(|other| order(&other.lock) < order(&held.lock));
        self.held.insert(position, held);
    }

    /// Whether there is space for one more grant or waiter. Either may add two locks.
    pub fn has_space(&self) -> bool {
        self.weight().saturating_add(WAITER_WEIGHT) <= LOCKS_PER_INODE_MAX
    }

    pub fn unlock_would_exceed_limit(&self, request: &LockHolder) -> bool {
        let would_split = |held: &HeldLock| {
            let LockRange { start, end } = held.lock.range;
            same_owner(&held.lock, request) && start < request.range.start && request.range.end < end
        };
        self.weight() >= LOCKS_PER_INODE_MAX && self.held.iter().any(would_split)
    }

    pub(super) fn weight(&self) -> usize {
        self.held.len().saturating_add(self.waiting.len().saturating_mul(WAITER_WEIGHT))
    }
}

pub(super) fn is_replaced_by(held: &HeldLock, request: &LockHolder) -> bool {
    same_owner(&held.lock, request) && overlap(held.lock.range, request.range)
}
