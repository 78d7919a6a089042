//! The detection of deadlocks (`fcntl(2)`, EDEADLK), when a request for a lock is about to wait.
//!
//! The threads of a process are one owner, so an owner may wait for several locks at once. Conflicting requests are
//! granted in order, so a request waits for earlier waiters as well as for holders. For example:
//!
//! 1. Process A holds the lock X, and process C holds the lock Y.
//! 2. One thread of process B waits for X, and another one for Y.
//! 3. A asks for Y. A would queue behind B, which waits for A, so the request is refused. Linux would let A wait,
//!    because there any waiter may get Y next.

use super::inode::Claimant;
use super::table::Locks;
use crate::{Ino, LockHolder, LockOwner};
use std::collections::BTreeSet;

impl Locks {
    /// Whether this request, if queued, would wait for its own owner through a chain of other owners. `flock(2)`
    /// detects no deadlocks, so the search follows only POSIX owners, and the result for a flock is always `false`.
    pub(super) fn would_deadlock(&self, ino: Ino, request: &LockHolder) -> bool {
        let requester = Claimant::of(request);
        let mut pending = self.get(ino).map(|locks| locks.blockers(request)).unwrap_or_default();
        let mut seen: BTreeSet<Claimant> = pending.iter().copied().collect();
        while let Some(claimant) = pending.pop() {
            if claimant == requester {
                return true;
            }
            if matches!(claimant.owner, LockOwner::Posix(_)) {
                for blocker in self.blockers_of(claimant) {
                    let is_new = seen.insert(blocker);
                    if is_new {
                        pending.push(blocker);
                    }
                }
            }
        }
        false
    }

    /// The owners that block any request of this owner, over all inodes: the edges of the wait-for graph.
    fn blockers_of(&self, claimant: Claimant) -> impl Iterator<Item = Claimant> + '_ {
        let inodes = self.waits.range((claimant, Ino(0))..).take_while(move |(waiter, _)| *waiter == claimant);
        inodes.filter_map(|(_, ino)| self.get(*ino)).flat_map(move |locks| locks.blockers_of(claimant))
    }
}
