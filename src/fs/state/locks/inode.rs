//! The locks of one inode: held ranges, and the queue of waiting requests.
//!
//! For example, owner A holds bytes 0 to 99 exclusively, and B waits for bytes 40 to 49. When A unlocks bytes 30 to 59,
//! its lock is split into two ranges, and [`InodeLocks::grant_waiters`] gives B its lock.
//!
//! There are two *families* of locks, which never conflict with each other: POSIX locks (`fcntl(2)`), and flocks
//! (`flock(2)`). Ranges include their end.
//!
//! The `generation` of a lock is its fencing token. Tokens rise over all inodes together, so the caller passes in
//! `next_token`, the lowest token that an exclusive grant may get.

use crate::{Broken, LockHolder, LockMode, LockOwner, LockRange, SessionId, ensure};
use keelfs_base::limits::LOCKS_PER_INODE_MAX;
use serde::{Deserialize, Serialize};

/// A waiter counts as so many locks towards [`LOCKS_PER_INODE_MAX`]. Its grant may split one held range of its owner
/// into three, which adds two locks, and a grant must not fail for lack of space.
const WAITER_WEIGHT: usize = 2;

/// An owner within a session. Two owners of the same session conflict like owners of different sessions.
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

/// A held lock, with the fencing token of its grant.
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
/// L6  The number of held locks and the weight of all waiters together are at most [`LOCKS_PER_INODE_MAX`].
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct InodeLocks {
    held: Vec<HeldLock>,
    /// In the order of arrival.
    waiting: Vec<LockHolder>,
    /// The fencing token of the last exclusive grant. 0: there was none.
    generation: u64,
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

    /// Whether there is space for one more grant or waiter. An immediate grant may add two locks, just as that of a
    /// waiter may, so both need [`WAITER_WEIGHT`].
    pub fn has_space(&self) -> bool {
        self.weight().saturating_add(WAITER_WEIGHT) <= LOCKS_PER_INODE_MAX
    }

    /// Whether an unlock of this range would split a held range and exceed the limit.
    pub fn cannot_split(&self, request: &LockHolder) -> bool {
        let would_split = |held: &HeldLock| {
            let LockRange { start, end } = held.lock.range;
            same_owner(&held.lock, request) && start < request.range.start && request.range.end < end
        };
        self.weight() >= LOCKS_PER_INODE_MAX && self.held.iter().any(would_split)
    }

    /// Append a request to the queue.
    ///
    /// An owner that holds a flock, and has to wait for the other mode, loses its lock meanwhile, as `flock(2)` allows.
    /// Otherwise two owners of a shared flock that both ask for an exclusive one would wait for each other forever.
    pub fn queue(&mut self, request: &LockHolder) {
        if matches!(request.owner, LockOwner::Flock(_)) {
            self.clear(request);
        }
        if !self.waiting.contains(request) {
            self.waiting.push(*request);
        }
    }

    /// Release the range of this request, whatever its mode.
    pub fn unlock(&mut self, request: &LockHolder) {
        self.clear(request);
    }

    /// Cancel all requests of this owner for exactly this range.
    pub fn cancel(&mut self, claimant: Claimant, range: LockRange) {
        self.waiting.retain(|waiter| Claimant::of(waiter) != claimant || waiter.range != range);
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

    /// Remove all locks and requests of a session.
    pub fn end_session(&mut self, session: SessionId) {
        self.held.retain(|held| held.lock.session != session);
        self.waiting.retain(|waiter| waiter.session != session);
    }

    /// Whether this owner waits for exactly this range.
    pub fn waits(&self, claimant: Claimant, range: LockRange) -> bool {
        self.waiting.iter().any(|waiter| Claimant::of(waiter) == claimant && waiter.range == range)
    }

    /// The highest generation of the owner's locks in a range. `None` unless these locks cover the whole range.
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

    /// The owners that would block this request at the end of the queue.
    pub fn blockers(&self, request: &LockHolder) -> Vec<Claimant> {
        self.blockers_at(self.waiting.len(), request)
    }

    /// The owners that block any request of this owner.
    pub fn blockers_of(&self, claimant: Claimant) -> impl Iterator<Item = Claimant> + '_ {
        let own = self.waiting.iter().enumerate().filter(move |(_, waiter)| Claimant::of(waiter) == claimant);
        own.flat_map(|(position, waiter)| self.blockers_at(position, waiter))
    }

    /// The owners of conflicting locks and of conflicting earlier waiters, for a request at this position of the queue.
    ///
    /// The list is for the detection of deadlocks, which also follows the blockers of each blocker. So the list may
    /// omit owners that block an owner in the list.
    ///
    /// For example, A holds a range, B and then C wait for it exclusively, and D requests a part of it. The search goes
    /// backwards through the queue, and stops at C, from which the detection reaches B and A. The same holds for any
    /// exclusive waiter whose range contains the requested one: each earlier waiter or held lock that blocks the
    /// request either blocks that waiter too, or has the same owner as that waiter.
    fn blockers_at(&self, position: usize, request: &LockHolder) -> Vec<Claimant> {
        let mut found = Vec::new();
        let earlier_waiters = self.waiting.iter().take(position).rev();
        for earlier in earlier_waiters.filter(|waiter| conflicts(waiter, request)) {
            found.push(Claimant::of(earlier));
            if earlier.mode == LockMode::Exclusive && contains(earlier.range, request.range) {
                return found;
            }
        }
        let conflicting = self.held.iter().filter(|held| conflicts(&held.lock, request));
        found.extend(conflicting.map(|held| Claimant::of(&held.lock)));
        found
    }

    /// How much the locks and the waiters count towards [`LOCKS_PER_INODE_MAX`].
    fn weight(&self) -> usize {
        self.held.len().saturating_add(self.waiting.len().saturating_mul(WAITER_WEIGHT))
    }

    /// Grant all requests that are not blocked, in order. Every change must end with this call, so that every remaining
    /// waiter is blocked (L4).
    pub fn grant_waiters(&mut self, next_token: u64) {
        let mut position = 0;
        while let Some(waiter) = self.waiting.get(position).copied() {
            if self.is_blocked(position, &waiter) {
                position = position.saturating_add(1);
                continue;
            }
            self.waiting.remove(position);

            // Usually a grant can only block more waiters, so the search continues at this position. But a grant that
            // turns an exclusive range of its owner into a shared one may unblock earlier shared waiters. Then the
            // search goes back to the first of those.
            if self.would_downgrade(&waiter) {
                // The grant can free only shared waiters that an exclusive lock of this owner on this range would
                // block.
                let as_exclusive = LockHolder { mode: LockMode::Exclusive, ..waiter };
                let may_be_freed =
                    |earlier: &LockHolder| earlier.mode == LockMode::Shared && conflicts(earlier, &as_exclusive);
                position = self.waiting.iter().take(position).position(may_be_freed).unwrap_or(position);
            }
            self.grant(&waiter, next_token);
        }
    }

    /// Whether the grant would turn an exclusive range of the owner into a shared one.
    fn would_downgrade(&self, request: &LockHolder) -> bool {
        let mut replaced = self.held.iter().filter(|held| is_replaced_by(held, request));
        request.mode == LockMode::Shared && replaced.any(|held| held.lock.mode == LockMode::Exclusive)
    }

    /// Whether a held lock or an earlier waiter conflicts with the waiter at this position of the queue.
    fn is_blocked(&self, position: usize, waiter: &LockHolder) -> bool {
        self.conflict(waiter).is_some() || self.waiting.iter().take(position).any(|earlier| conflicts(earlier, waiter))
    }

    /// Add a held lock. It replaces other locks of its owner in the range, and is merged with adjacent ones of the same
    /// mode. Returns the fencing token of the grant. An exclusive grant gets a new token, which is at least
    /// `next_token`. A shared grant gets the token of the inode's last exclusive grant.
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

    /// Remove the range of the request from the held locks of its owner.
    fn clear(&mut self, request: &LockHolder) {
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

    /// Check L1 to L6.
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

    /// Whether `test` is true for any two held locks.
    fn has_held_pair(&self, test: fn(&LockHolder, &LockHolder) -> bool) -> bool {
        self.held.iter().enumerate().any(|(position, first)| {
            let mut later = self.held.iter().skip(position.saturating_add(1));
            later.any(|second| test(&first.lock, &second.lock))
        })
    }
}

/// Whether a request replaces a part of this lock: the owner is the same, and the ranges overlap.
fn is_replaced_by(held: &HeldLock, request: &LockHolder) -> bool {
    same_owner(&held.lock, request) && overlap(held.lock.range, request.range)
}

/// Whether two locks cannot be held together: different owners of one family, overlapping ranges, at least one
/// exclusive.
pub fn conflicts(a: &LockHolder, b: &LockHolder) -> bool {
    let exclusive = a.mode == LockMode::Exclusive || b.mode == LockMode::Exclusive;
    exclusive && same_family(a.owner, b.owner) && !same_owner(a, b) && overlap(a.range, b.range)
}

/// Whether such a lock can be held or waited for.
pub fn is_valid(lock: &LockHolder) -> bool {
    let whole = LockRange { start: 0, end: u64::MAX };
    let suits_family = matches!(lock.owner, LockOwner::Posix(_)) || lock.range == whole;
    lock.range.start <= lock.range.end && lock.mode != LockMode::Unlock && suits_family
}

fn should_be_merged(a: &LockHolder, b: &LockHolder) -> bool {
    let adjoin_in_one_mode = a.mode == b.mode && overlap_or_adjacent(a.range, b.range);
    same_owner(a, b) && (overlap(a.range, b.range) || adjoin_in_one_mode)
}

fn same_owner(a: &LockHolder, b: &LockHolder) -> bool {
    Claimant::of(a) == Claimant::of(b)
}

fn same_family(a: LockOwner, b: LockOwner) -> bool {
    matches!((a, b), (LockOwner::Posix(_), LockOwner::Posix(_)) | (LockOwner::Flock(_), LockOwner::Flock(_)))
}

fn overlap(a: LockRange, b: LockRange) -> bool {
    a.start <= b.end && b.start <= a.end
}

/// Whether two ranges overlap or are adjacent.
fn overlap_or_adjacent(a: LockRange, b: LockRange) -> bool {
    a.start <= b.end.saturating_add(1) && b.start <= a.end.saturating_add(1)
}

fn contains(outer: LockRange, inner: LockRange) -> bool {
    outer.start <= inner.start && inner.end <= outer.end
}

/// The smallest range that contains both ranges.
fn hull(a: LockRange, b: LockRange) -> LockRange {
    LockRange { start: a.start.min(b.start), end: a.end.max(b.end) }
}

/// What remains of `range` after `removed`, which overlaps it, is cut out: the part before and the part after, if any.
fn remainder(range: LockRange, removed: LockRange) -> [Option<LockRange>; 2] {
    let before = removed.start.checked_sub(1).filter(|end| range.start <= *end);
    let after = removed.end.checked_add(1).filter(|start| *start <= range.end);
    [before.map(|end| LockRange { start: range.start, end }), after.map(|start| LockRange { start, end: range.end })]
}

/// The key by which held locks are sorted (L2).
fn order(lock: &LockHolder) -> (u64, Claimant) {
    (lock.range.start, Claimant::of(lock))
}
