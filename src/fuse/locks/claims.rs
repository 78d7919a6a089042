//! Files that only one mount at a time may lock: the indexes of SQLite's write-ahead logs, and the lock files of LMDB.
//!
//! Processes share such an *index* as mapped memory, and mappings are not coherent between mounts. If two mounts used
//! one database, each would have its own index and overwrite what the other has committed. So while programs of a mount
//! hold `fcntl` locks on an index, the mount itself holds a lock on it, the *claim*, which excludes the programs of all
//! other mounts.
//!
//! For the cluster, a claim is an ordinary lock. It covers every offset that a program can use, so the exclusion also
//! works with mounts of earlier releases, which have no claims. The locks of the mount's own programs stay in the
//! mount.

use super::indexes::Indexes;
use super::{ClaimedLocks, LockTable, TableState};
use keelfs_fs::{Ino, LockMode, LockOwner, LockRange, Locks, Refusal, SessionId};

/// The owner of a claim. The kernel's owner numbers are scrambled addresses, and never this one.
pub const CLAIMANT: LockOwner = LockOwner::Posix(u64::MAX);
/// The range of a claim.
pub const CLAIMED: LockRange = LockRange { start: 0, end: i64::MAX as u64 };
pub const CLAIM_MODE: LockMode = LockMode::Exclusive;

impl LockTable {
    /// Whether this mount must claim the inode before this owner may lock it. The answer stays the same while a
    /// request is counted or a lock is held, even if the file is renamed. A lock must be released where it is kept: in
    /// the mount or in the cluster.
    pub fn needs_claim(&self, ino: Ino, owner: LockOwner) -> bool {
        self.state.lock().needs_claim(ino, owner, &self.indexes)
    }

    /// The session in which this mount is known to have claimed the inode.
    pub fn claim_session(&self, ino: Ino) -> Option<SessionId> {
        self.state.lock().claims.get(&ino).copied().flatten()
    }

    /// Record a claim that was made for a counted request. `None`: its outcome is unknown.
    pub fn set_claimed(&self, ino: Ino, session: Option<SessionId>) {
        self.state.lock().claims.insert(ino, session);
    }

    /// Remove the claim if no program of this mount needs it any more. Returns its owner, whose release counts as in
    /// progress.
    pub fn take_unused_claim(&self, ino: Ino) -> Option<LockOwner> {
        let mut state = self.state.lock();
        let owner = state.take_unused_claim(ino)?;
        state.release_started(ino, 1);
        Some(owner)
    }

    /// Run `work` on the locks that programs hold on claimed files in this session. The locks of an earlier session
    /// have ended with its claims.
    pub fn with_claimed<T>(
        &self,
        session: SessionId,
        work: impl FnOnce(&mut Locks) -> Result<T, Refusal>,
    ) -> Result<T, Refusal> {
        let mut claimed = self.claimed.lock();
        if session > claimed.session {
            *claimed = ClaimedLocks { session, locks: Locks::default() };
        }
        if session == claimed.session { work(&mut claimed.locks) } else { Err(Refusal::SessionEnded) }
    }

    /// Release this owner's locks on a claimed file. With the claim itself, the locks of all owners end.
    pub fn release_claimed(&self, ino: Ino, owner: LockOwner) {
        let ClaimedLocks { session, locks } = &mut *self.claimed.lock();
        if owner == CLAIMANT { locks.forget(ino) } else { locks.release_owner(ino, *session, owner) }
    }
}

impl TableState {
    pub(super) fn needs_claim(&self, ino: Ino, owner: LockOwner, indexes: &Indexes) -> bool {
        if matches!(owner, LockOwner::Flock(_)) {
            return false;
        }
        if self.claims.contains_key(&ino) {
            return true;
        }
        // Decide as for an earlier `fcntl` request that is still recorded. Only the first one goes by the file's name.
        let mut entries = self.entries.get(&ino).into_iter().flatten();
        match entries.find(|entry| matches!(entry.requester.owner, LockOwner::Posix(_))) {
            Some(earlier) => earlier.is_claimed,
            None => indexes.contains(ino),
        }
    }

    pub(super) fn take_unused_claim(&mut self, ino: Ino) -> Option<LockOwner> {
        let mut entries = self.entries.get(&ino).into_iter().flatten();
        if entries.any(|entry| matches!(entry.requester.owner, LockOwner::Posix(_)) && entry.is_active()) {
            return None;
        }
        let removed = self.claims.remove(&ino);
        removed.is_some().then_some(CLAIMANT)
    }
}
