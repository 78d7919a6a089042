//! The commands on file locks. This file checks that the inode may be locked, and [`Locks`] has the rules for conflicts
//! and waiting.

use crate::state::hash::hash_of;
use crate::state::locks::Locks;
use crate::state::{Entry, State};
use crate::{Command, LockHolder, LockMode, LockWait, Outcome, Refusal, Reply, SessionId};

impl State {
    /// See [`Locks::locked_files`].
    pub fn locked_files(&self) -> usize {
        self.locks.locked_files()
    }

    /// A hash of all locks and waiting requests, by which a node notices that an entry has changed any of them.
    #[doc(hidden)]
    pub fn locks_hash(&self) -> u128 {
        self.locks.hash()
    }

    /// The first `count_max` waiting requests of a session, and the hash of that list. A client that waits for locks
    /// sends the hash that it has seen, and its node responds when the hash differs.
    #[doc(hidden)]
    pub fn lock_waits(&self, session: SessionId, count_max: usize) -> (Vec<LockWait>, u128) {
        let waits: Vec<_> = self.locks.waits_of(session).take(count_max).collect();
        let hash = hash_of(&waits);
        (waits, hash)
    }

    /// See [`Locks::waiters`].
    pub fn lock_waiters(&self) -> usize {
        self.locks.waiters()
    }

    /// Apply `Lock`, `CancelLock` or `ReleaseOwner`. The latter two succeed if the inode no longer exists.
    pub(super) fn apply_lock_command(&mut self, entry: &Entry, command: &Command) -> Outcome {
        match command {
            Command::Lock { ino, mode: LockMode::Unlock, .. } => {
                self.inode(*ino)?;
            }
            Command::Lock { ino, .. } => self.check_lockable(*ino)?,
            _ => {}
        }
        self.locks.apply(entry.session, command)
    }
}

impl Locks {
    /// Execute `Lock`, `CancelLock` or `ReleaseOwner`.
    pub fn apply(&mut self, session: SessionId, command: &Command) -> Outcome {
        match *command {
            Command::Lock { ino, owner, range, mode, pid, wait } => {
                self.lock(ino, LockHolder { session, owner, range, mode, pid }, wait)
            }
            Command::CancelLock { ino, owner, range } => self.cancel(ino, session, owner, range),
            Command::ReleaseOwner { ino, owner } => {
                self.release_owner(ino, session, owner);
                Ok(Reply::Done)
            }
            _ => Err(Refusal::Invalid),
        }
    }
}
