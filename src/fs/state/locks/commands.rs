//! Taking and releasing locks.

use super::inode::{Claimant, InodeLocks};
use super::table::Locks;
use crate::{Ino, LockHolder, LockMode, LockOwner, LockRange, Outcome, Refusal, Reply, SessionId};

impl Locks {
    /// Returns `Locked`, `Waiting`, or `Done` for an unlock.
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
        if self.get(ino).is_some_and(|locks| !locks.has_space()) {
            return Err(Refusal::TooManyLocks);
        }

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
            Some(locks) if locks.unlock_would_exceed_limit(request) => return Err(Refusal::TooManyLocks),
            Some(_) => self.change(ino, |locks| locks.unlock(request)),
        }
        Ok(Reply::Done)
    }

    /// Returns `Locked` if the lock was granted meanwhile, else `Done`.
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
        // If the owner holds the whole range, the request counts as granted.
        let granted = self.get(ino).and_then(|locks| locks.covered(claimant, range));
        Ok(granted.map_or(Reply::Done, |generation| Reply::Locked { generation }))
    }

    pub fn release_owner(&mut self, ino: Ino, session: SessionId, owner: LockOwner) {
        if self.get(ino).is_some() {
            self.change(ino, |locks| locks.release(Claimant { session, owner }));
        }
    }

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

pub(super) fn normalized_range(owner: LockOwner, range: LockRange) -> Result<LockRange, Refusal> {
    match owner {
        LockOwner::Flock(_) => Ok(LockRange { start: 0, end: u64::MAX }),
        LockOwner::Posix(_) if range.start <= range.end => Ok(range),
        LockOwner::Posix(_) => Err(Refusal::Invalid),
    }
}
