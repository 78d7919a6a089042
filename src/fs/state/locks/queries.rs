//! Reading the locks: who holds what, and who waits.

use super::commands::normalized_range;
use super::inode::{Claimant, InodeLocks};
use super::table::Locks;
use crate::{Ino, LockHolder, LockMode, LockOwner, LockRange, LockStatus, LockWait, Refusal, SessionId};
use std::collections::BTreeSet;

impl Locks {
    /// The first held lock that conflicts. Waiters do not count, because only held locks block a new request.
    pub fn test(&self, ino: Ino, request: LockHolder) -> Result<Option<LockHolder>, Refusal> {
        let request = LockHolder { range: normalized_range(request.owner, request.range)?, ..request };
        Ok(self.get(ino).and_then(|locks| locks.conflict(&request)).map(|held| held.lock))
    }

    /// An owner that holds the range and waits to change its mode is `Waiting`.
    pub fn standing(&self, ino: Ino, session: SessionId, owner: LockOwner, range: LockRange) -> LockStatus {
        let (Ok(range), Some(locks)) = (normalized_range(owner, range), self.get(ino)) else {
            return LockStatus::Gone;
        };
        let claimant = Claimant { session, owner };
        if locks.waits(claimant, range) {
            return LockStatus::Waiting;
        }
        locks.covered(claimant, range).map_or(LockStatus::Gone, |generation| LockStatus::Held { generation })
    }

    /// The fencing token of the last exclusive grant on the inode. 0: there was none.
    pub fn generation(&self, ino: Ino) -> u64 {
        self.get(ino).map_or(0, InodeLocks::generation)
    }

    pub fn is_held(&self, ino: Ino, token: u64) -> bool {
        let mut held = self.get(ino).into_iter().flat_map(InodeLocks::held);
        held.any(|held| held.generation == token && held.lock.mode == LockMode::Exclusive)
    }

    /// Sorted by the starts of their ranges.
    pub fn held(&self, ino: Ino) -> impl Iterator<Item = LockHolder> + '_ {
        self.get(ino).into_iter().flat_map(|locks| locks.held().iter().map(|held| held.lock))
    }

    /// In the order of the queue.
    pub fn waiting(&self, ino: Ino) -> impl Iterator<Item = LockHolder> + '_ {
        self.get(ino).into_iter().flat_map(|locks| locks.waiting().iter().copied())
    }

    /// The waiting requests of a session, by inode.
    pub(crate) fn waits_of(&self, session: SessionId) -> impl Iterator<Item = LockWait> + '_ {
        // `Posix(0)` sorts before all other owners.
        let lowest_key = (Claimant { session, owner: LockOwner::Posix(0) }, Ino(0));
        let waits = self.waits.range(lowest_key..).take_while(|(claimant, _)| claimant.session == session);
        let inodes: BTreeSet<Ino> = waits.map(|(_, ino)| *ino).collect();
        inodes.into_iter().flat_map(move |ino| {
            let own = self.waiting(ino).filter(move |request| request.session == session);
            own.map(move |request| (ino, request.owner, request.range))
        })
    }

    /// The inodes on which a session holds a lock or waits for one.
    pub(crate) fn inodes_of(&self, session: SessionId) -> impl Iterator<Item = Ino> + '_ {
        self.sessions.range((session, Ino(0))..=(session, Ino(u64::MAX))).map(|(_, ino)| *ino)
    }

    /// The locks of each inode from the number `first` on. An inode that only keeps its last fencing token is listed
    /// too.
    pub fn from(&self, first: Ino) -> impl Iterator<Item = (Ino, &InodeLocks)> {
        self.inodes.range(first..).map(|(ino, locks)| (*ino, &**locks))
    }

    /// The number of files with locks or waiting requests. A file counts once for each session that has some.
    pub fn locked_files(&self) -> usize {
        self.sessions.len()
    }

    /// The number of owners that wait for a lock. An owner counts once for each file.
    pub fn waiters(&self) -> usize {
        self.waits.len()
    }
}
