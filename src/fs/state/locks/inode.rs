//! The locks of one inode: held ranges, and the queue of waiting requests.

use crate::{Broken, LockHolder, LockMode, LockOwner, LockRange, SessionId, ensure};
use keelfs_base::limits::LOCKS_PER_INODE_MAX;
use serde::{Deserialize, Serialize};

/// Weight of a waiter towards [`LOCKS_PER_INODE_MAX`]: its grant may split one held range into three.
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

/// The locks of one inode.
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

    /// The first held lock, by start, that conflicts with this request.
    pub fn conflict(&self, request: &LockHolder) -> Option<&HeldLock> {
        self.held.iter().find(|held| conflicts(&held.lock, request))
    }

    /// Whether there is space for one more grant or waiter.
    pub fn has_space(&self) -> bool {
        self.weight().saturating_add(WAITER_WEIGHT) <= LOCKS_PER_INODE_MAX
    }

    /// Whether an unlock of this range would split a held range and exceed the limit.
    pub fn cannot_split(&self, request: &LockHolder) -> bool {
        let inside = |held: &&HeldLock| {
            let LockRange { start, end } = held.lock.range;
            same_owner(&held.lock, request) && start < request.range.start && request.range.end < end
        };
        self.weight() >= LOCKS_PER_INODE_MAX && self.held.iter().any(|held| inside(&held))
    }

    /// Append a request to the queue. The owner of a flock loses it while it waits for another mode.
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
        self.waiting.retain(|w| Claimant::of(w) != claimant || w.range != range);
    }

    /// Release all locks of an owner. This also cancels the requests of a flock owner, because its last descriptor was
    /// closed. The requests of a POSIX owner remain, because another thread of the process may be waiting on another
    /// descriptor.
    pub fn release(&mut self, claimant: Claimant) {
        self.held.retain(|held| Claimant::of(&held.lock) != claimant);
        if matches!(claimant.owner, LockOwner::Flock(_)) {
            self.waiting.retain(|w| Claimant::of(w) != claimant);
        }
    }

    /// Remove all locks and requests of a session.
    pub fn end_session(&mut self, session: SessionId) {
        self.held.retain(|held| held.lock.session != session);
        self.waiting.retain(|w| w.session != session);
    }

    /// Whether this owner waits for exactly this range.
    pub fn waits(&self, claimant: Claimant, range: LockRange) -> bool {
        self.waiting.iter().any(|w| Claimant::of(w) == claimant && w.range == range)
    }

    /// If the owner's locks cover the whole range: the highest of their generations.
    pub fn covered(&self, claimant: Claimant, range: LockRange) -> Option<u64> {
        let mut next = range.start;
        let mut newest = 0;
        for held in self.held.iter().filter(|h| Claimant::of(&h.lock) == claimant && h.lock.range.end >= range.start) {
            if held.lock.range.start > next {
                return None;
            }
            newest = newest.max(held.generation);
            match held.lock.range.end.checked_add(1) {
                Some(after) if after <= range.end => next = after,
                _ => return Some(newest),
            }
        }
        None
    }

    /// The owners that would block this request at the end of the queue.
    pub fn blockers(&self, request: &LockHolder) -> Vec<Claimant> {
        self.blockers_at(self.waiting.len(), request)
    }

    /// The owners that block any request of this owner.
    pub fn blockers_of(&self, claimant: Claimant) -> impl Iterator<Item = Claimant> + '_ {
        let own = self.waiting.iter().enumerate().filter(move |(_, w)| Claimant::of(w) == claimant);
        own.flat_map(|(location, w)| self.blockers_at(location, w))
    }

    /// Owners of conflicting locks and of conflicting earlier waiters, for a request at this place of the queue. The
    /// search stops at an exclusive waiter whose range contains that of the request: all other blockers also block that
    /// waiter, or own it.
    fn blockers_at(&self, location: usize, request: &LockHolder) -> Vec<Claimant> {
        let mut found = Vec::new();
        for earlier in self.waiting.iter().take(location).rev().filter(|w| conflicts(w, request)) {
            found.push(Claimant::of(earlier));
            if earlier.mode == LockMode::Exclusive && contains(earlier.range, request.range) {
                return found;
            }
        }
        found.extend(self.held.iter().filter(|h| conflicts(&h.lock, request)).map(|h| Claimant::of(&h.lock)));
        found
    }

    fn weight(&self) -> usize {
        self.held.len().saturating_add(self.waiting.len().saturating_mul(WAITER_WEIGHT))
    }

    /// Grant all requests that are not blocked, in order. A grant that turns an exclusive range of its owner into a
    /// shared one may unblock earlier waiters, so the search restarts at the first of them. All other effects of a
    /// grant can only block more. Every change must end with this, to restore L4.
    pub fn grant_waiters(&mut self, next_token: u64) {
        let mut location = 0;
        while let Some(waiter) = self.waiting.get(location).copied() {
            if self.is_blocked(location, &waiter) {
                location = location.saturating_add(1);
                continue;
            }
            self.waiting.remove(location);
            if self.would_downgrade(&waiter) {
                let was = LockHolder { mode: LockMode::Exclusive, ..waiter };
                let freed = |earlier: &LockHolder| earlier.mode == LockMode::Shared && conflicts(earlier, &was);
                location = self.waiting.iter().take(location).position(freed).unwrap_or(location);
            }
            self.grant(&waiter, next_token);
        }
    }

    /// Whether the grant would turn an exclusive range of the owner into a shared one.
    fn would_downgrade(&self, request: &LockHolder) -> bool {
        let older = |h: &&HeldLock| same_owner(&h.lock, request) && overlap(h.lock.range, request.range);
        request.mode == LockMode::Shared && self.held.iter().filter(older).any(|h| h.lock.mode == LockMode::Exclusive)
    }

    fn is_blocked(&self, location: usize, waiter: &LockHolder) -> bool {
        self.conflict(waiter).is_some() || self.waiting.iter().take(location).any(|earlier| conflicts(earlier, waiter))
    }

    /// Add a held lock. It replaces other locks of its owner in the range, and is merged with adjacent ones of the same
    /// mode. Returns the generation of the grant, which is at least `next_token` for an exclusive one.
    pub fn grant(&mut self, request: &LockHolder, next_token: u64) -> u64 {
        if request.mode == LockMode::Exclusive {
            self.generation = self.generation.saturating_add(1).max(next_token);
        }
        self.clear(request);
        let mut merged = *request;
        self.held.retain(|held| {
            let joins = same_owner(&held.lock, request)
                && held.lock.mode == request.mode
                && overlap_or_adjacent(held.lock.range, request.range);
            if joins {
                merged.range = hull(merged.range, held.lock.range);
            }
            !joins
        });
        self.insert(HeldLock { lock: merged, generation: self.generation });
        self.generation
    }

    /// Remove the range from the held locks of its owner.
    fn clear(&mut self, request: &LockHolder) {
        let (own, others): (Vec<HeldLock>, Vec<HeldLock>) =
            self.held.iter().partition(|h| same_owner(&h.lock, request) && overlap(h.lock.range, request.range));
        if own.is_empty() {
            return;
        }
        self.held = others;
        for held in own {
            for range in remainder(held.lock.range, request.range).into_iter().flatten() {
                self.insert(HeldLock { lock: LockHolder { range, ..held.lock }, ..held });
            }
        }
    }

    fn insert(&mut self, held: HeldLock) {
        let location = self.held.partition_point(|other| order(&other.lock) < order(&held.lock));
        self.held.insert(location, held);
    }

    /// Check L1 to L6.
    pub fn check(&self) -> Result<(), Broken> {
        let locks = || self.held.iter().map(|h| &h.lock).chain(&self.waiting);
        let pairs = |test: fn(&LockHolder, &LockHolder) -> bool| {
            let after = |i: usize| self.held.iter().skip(i.saturating_add(1));
            self.held.iter().enumerate().any(|(i, a)| after(i).any(|b| test(&a.lock, &b.lock)))
        };
        let in_order = self.held.windows(2).all(|w| matches!(w, [a, b] if order(&a.lock) < order(&b.lock)));
        ensure("L1", locks().all(is_valid), || "a lock has an invalid range or mode".into())?;
        ensure("L2", in_order, || "held locks are out of order".into())?;
        ensure("L2", !pairs(should_be_merged), || "ranges of one owner overlap or should be merged".into())?;
        ensure("L3", !pairs(conflicts), || "two held locks conflict".into())?;
        let blocked = self.waiting.iter().enumerate().all(|(location, w)| self.is_blocked(location, w));
        ensure("L4", blocked, || "a waiter is not blocked".into())?;
        ensure("L5", self.held.iter().all(|h| h.generation <= self.generation), || {
            "a lock has a higher generation than the inode".into()
        })?;
        ensure("L6", self.weight() <= LOCKS_PER_INODE_MAX, || "too many locks".into())
    }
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
    let fits = matches!(lock.owner, LockOwner::Posix(_)) || lock.range == whole;
    lock.range.start <= lock.range.end && lock.mode != LockMode::Unlock && fits
}

fn should_be_merged(a: &LockHolder, b: &LockHolder) -> bool {
    same_owner(a, b) && (overlap(a.range, b.range) || a.mode == b.mode && overlap_or_adjacent(a.range, b.range))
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

fn hull(a: LockRange, b: LockRange) -> LockRange {
    LockRange { start: a.start.min(b.start), end: a.end.max(b.end) }
}

/// What remains of a range, before and after the removed one, which overlaps it.
fn remainder(range: LockRange, removed: LockRange) -> [Option<LockRange>; 2] {
    let before = removed.start.checked_sub(1).filter(|end| range.start <= *end);
    let after = removed.end.checked_add(1).filter(|start| *start <= range.end);
    [before.map(|end| LockRange { start: range.start, end }), after.map(|start| LockRange { start, end: range.end })]
}

fn order(lock: &LockHolder) -> (u64, Claimant) {
    (lock.range.start, Claimant::of(lock))
}
