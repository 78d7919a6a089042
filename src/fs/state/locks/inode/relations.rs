//! How two locks or two ranges relate to each other. Ranges include their end.

use crate::{LockHolder, LockMode, LockOwner, LockRange, SessionId};

/// The full identity of a lock's owner, because two machines may use the same [`LockOwner`]. Two owners of the same
/// session conflict like owners of different sessions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Claimant {
    pub session: SessionId,
    pub owner: LockOwner,
}

impl Claimant {
    pub fn of(lock: &LockHolder) -> Claimant {
        Claimant { session: lock.session, owner: lock.owner }
    }
}

pub fn conflicts(a: &LockHolder, b: &LockHolder) -> bool {
    let exclusive = a.mode == LockMode::Exclusive || b.mode == LockMode::Exclusive;
    exclusive && same_family(a.owner, b.owner) && !same_owner(a, b) && overlap(a.range, b.range)
}

pub(super) fn same_owner(a: &LockHolder, b: &LockHolder) -> bool {
    Claimant::of(a) == Claimant::of(b)
}

fn same_family(a: LockOwner, b: LockOwner) -> bool {
    matches!((a, b), (LockOwner::Posix(_), LockOwner::Posix(_)) | (LockOwner::Flock(_), LockOwner::Flock(_)))
}

pub(super) fn overlap(a: LockRange, b: LockRange) -> bool {
    a.start <= b.end && b.start <= a.end
}

pub(super) fn overlap_or_adjacent(a: LockRange, b: LockRange) -> bool {
    a.start <= b.end.saturating_add(1) && b.start <= a.end.saturating_add(1)
}

pub(super) fn contains(outer: LockRange, inner: LockRange) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

/// The smallest range that contains both ranges.
pub(super) fn hull(a: LockRange, b: LockRange) -> LockRange {
    LockRange { start: a.start.min(b.start), end: a.end.max(b.end) }
}

/// What remains of `range` after `removed`, which overlaps it, is cut out: the part before and the part after, if any.
pub(super) fn remainder(range: LockRange, removed: LockRange) -> [Option<LockRange>; 2] {
    let before = removed.start.checked_sub(1).filter(|end| range.start <= *end);
    let after = removed.end.checked_add(1).filter(|start| *start <= range.end);
    [before.map(|end| LockRange { start: range.start, end }), after.map(|start| LockRange { start, end: range.end })]
}

pub(super) fn order(lock: &LockHolder) -> (u64, Claimant) {
    (lock.range.start, Claimant::of(lock))
}
