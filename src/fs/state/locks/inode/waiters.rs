//! The queue of the requests that wait for a lock on one inode. A *waiter* is blocked by each conflicting held lock,
//! and by each conflicting earlier waiter.

use super::held::{InodeLocks, is_replaced_by};
use super::relations::{Claimant, conflicts, contains};
use crate::{LockHolder, LockMode, LockOwner, LockRange};

impl InodeLocks {
    /// Two owners of a shared flock that both ask for an exclusive one would wait for each other forever. So an owner
    /// that has to wait for a flock first loses the flock that it holds.
    pub fn queue(&mut self, request: &LockHolder) {
        if matches!(request.owner, LockOwner::Flock(_)) {
            self.clear(request);
        }
        if !self.waiting.contains(request) {
            self.waiting.push(*request);
        }
    }

    pub fn cancel(&mut self, claimant: Claimant, range: LockRange) {
        self.waiting.retain(|waiter| Claimant::of(waiter) != claimant || waiter.range != range);
    }

    pub fn waits(&self, claimant: Claimant, range: LockRange) -> bool {
        self.waiting.iter().any(|waiter| Claimant::of(waiter) == claimant && waiter.range == range)
    }

    /// Grant all requests that are not blocked, in order. Every change of the locks must end with this call (invariant
    /// L4 of [`InodeLocks`]).
    pub fn grant_waiters(&mut self, next_token: u64) {
        let mut position = 0;
        while let Some(waiter) = self.waiting.get(position).copied() {
            if self.is_blocked(position, &waiter) {
                position = position.saturating_add(1);
                continue;
            }
            self.waiting.remove(position);

            // Usually a grant can only block more waiters, so the search continues at this position. But a grant that
            // turns an exclusive range of its owner into a shared one may unblock an earlier waiter:
            //
            // 1. A holds bytes 0 to 9 exclusively, and X holds bytes 10 to 19 exclusively.
            // 2. B waits for a shared lock on 0 to 9. Then A waits for a shared lock on 0 to 19.
            // 3. X unlocks. The search passes B, which A still blocks, and grants A's request.
            // 4. A's lock on 0 to 9 is now shared. So the search must go back to B.
            if self.would_downgrade(&waiter) {
                // The grant can free only shared waiters that an exclusive lock of this owner on this range would
                // block.
                let as_exclusive = LockHolder { mode: LockMode::Exclusive, ..waiter };
                let may_be_freed =
                    |earlier: &LockHolder| earlier.mode == LockMode::Shared && conflicts(earlier, &as_exclusive);
                let mut passed_waiters = self.waiting.iter().take(position);
                if let Some(first_freed) = passed_waiters.position(may_be_freed) {
                    position = first_freed;
                }
            }
            self.grant(&waiter, next_token);
        }
    }

    fn would_downgrade(&self, request: &LockHolder) -> bool {
        let mut replaced = self.held.iter().filter(|held| is_replaced_by(held, request));
        request.mode == LockMode::Shared && replaced.any(|held| held.lock.mode == LockMode::Exclusive)
    }

    pub(super) fn is_blocked(&self, position: usize, waiter: &LockHolder) -> bool {
        self.conflict(waiter).is_some() || self.waiting.iter().take(position).any(|earlier| conflicts(earlier, waiter))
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

    /// The owners that block a request at this position of the queue.
    ///
    /// The list may be incomplete, because the detection of deadlocks also follows the blockers of each blocker, and so
    /// finds the rest.
    fn blockers_at(&self, position: usize, request: &LockHolder) -> Vec<Claimant> {
        let mut found = Vec::new();
        let earlier_waiters = self.waiting.iter().take(position).rev();
        for earlier in earlier_waiters.filter(|waiter| conflicts(waiter, request)) {
            found.push(Claimant::of(earlier));
            // The search can stop at an exclusive waiter for the whole requested range. Each remaining blocker of the
            // request either blocks this waiter too, or has the same owner as this waiter.
            if earlier.mode == LockMode::Exclusive && contains(earlier.range, request.range) {
                return found;
            }
        }
        let conflicting = self.held.iter().filter(|held| conflicts(&held.lock, request));
        found.extend(conflicting.map(|held| Claimant::of(&held.lock)));
        found
    }
}
