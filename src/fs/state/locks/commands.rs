//! Taking and releasing locks.
//!
//! A request that conflicts with a held lock is refused, or queued if its client wants to wait. For example, A holds a
//! file exclusively, and B asks for the file and waits. The reply to B is `Waiting`. The entry in which A unlocks the
//! file also grants the lock to B.
//!
//! A lock belongs to an *owner*, a process or an open file, within a session; a [`Claimant`] is that pair. The type
//! [`LockHolder`] describes a request as well as a held lock. An exclusive grant gets a new fencing token, which the
//! code also calls its `generation`. [`locks`](super) has the other rules.

use super::inode::{Claimant, InodeLocks};
use super::table::Locks;
use crate::{Ino, LockHolder, LockMode, LockOwner, LockRange, Outcome, Refusal, Reply, SessionId};

impl Locks {
    /// [`Command::Lock`](crate::Command::Lock) on an existing inode. Returns `Locked`, `Waiting`, or `Done` for an
    /// unlock.
    pub fn lock(&mut self, ino: Ino, request: LockHolder, wait: bool) -> Outcome {
        let request = LockHolder { range: normalized_range(request.owner, request.range)?, ..request };
        if request.mode == LockMode::Unlock {
            return self.unlock(ino, &request);
        }
        let blocked = self.get(ino).is_some_and(|locks| locks.conflict(&request).is_some());
        if blocked && !wait {
            return Err(Refusal::LockConflict);
        }
        if blocked && self.would_deadlock(ino, &request) {
            return Err(Refusal::Deadlock);
        }
        // The number of locks and waiters on one inode is limited.
        if self.get(ino).is_some_and(|locks| !locks.has_space()) {
            return Err(Refusal::TooManyLocks);
        }

        // The lowest fencing token that an exclusive grant may get.
        let next_token = self.next_token;
        Ok(self.change(ino, |locks| {
            if blocked {
                locks.queue(&request);
                Reply::Waiting
            } else {
                Reply::Locked { generation: locks.grant(&request, next_token) }
            }
        }))
    }

    fn unlock(&mut self, ino: Ino, request: &LockHolder) -> Outcome {
        match self.get(ino) {
            // Unlocking what is not locked succeeds, as in `fcntl(2)`.
            None => {}
            // Unlocking the middle of a range leaves two ranges, for which there may be no space.
            Some(locks) if locks.unlock_would_exceed_limit(request) => return Err(Refusal::TooManyLocks),
            Some(_) => self.change(ino, |locks| locks.unlock(request)),
        }
        Ok(Reply::Done)
    }

    /// [`Command::CancelLock`](crate::Command::CancelLock): stop waiting for a lock. Returns `Locked` if the
    /// cancellation is too late because the lock was granted meanwhile, else `Done`.
    ///
    /// This cancels all requests of the owner for the range. If another thread of the owner waits for the same range,
    /// it finds its request cancelled, and sends a new one.
    pub fn cancel(&mut self, ino: Ino, session: SessionId, owner: LockOwner, range: LockRange) -> Outcome {
        let range = normalized_range(owner, range)?;
        let claimant = Claimant { session, owner };
        if self.get(ino).is_some_and(|locks| locks.waits(claimant, range)) {
            self.change(ino, |locks| locks.cancel(claimant, range));
            return Ok(Reply::Done);
        }
        // No request waits any more. If the owner holds the whole range, the request counts as granted.
        let granted = self.get(ino).and_then(|locks| locks.covered(claimant, range));
        Ok(granted.map_or(Reply::Done, |generation| Reply::Locked { generation }))
    }

    /// [`Command::ReleaseOwner`](crate::Command::ReleaseOwner): release all locks of the owner on the inode.
    pub fn release_owner(&mut self, ino: Ino, session: SessionId, owner: LockOwner) {
        if self.get(ino).is_some() {
            self.change(ino, |locks| locks.release(Claimant { session, owner }));
        }
    }

    /// Remove the locks and requests of a session that has ended, on all inodes.
    pub fn end_session(&mut self, session: SessionId) {
        for ino in self.inodes_of(session).collect::<Vec<_>>() {
            self.change(ino, |locks| locks.end_session(session));
        }
    }

    /// Remove all data about an inode that was deleted.
    pub fn forget(&mut self, ino: Ino) {
        if self.get(ino).is_some() {
            self.change(ino, |locks| *locks = InodeLocks::default());
        }
    }
}

/// The effective range of a request. A flock always covers the whole file. A reversed range is refused.
pub(super) fn normalized_range(owner: LockOwner, range: LockRange) -> Result<LockRange, Refusal> {
    match owner {
        LockOwner::Flock(_) => Ok(LockRange { start: 0, end: u64::MAX }),
        LockOwner::Posix(_) if range.start <= range.end => Ok(range),
        LockOwner::Posix(_) => Err(Refusal::Invalid),
    }
}
