//! Files that only one mount at a time may lock: the indexes of SQLite's write-ahead logs, and the lock files of LMDB.
//!
//! Processes share such an *index* as mapped memory, and mappings are not coherent between mounts. If two mounts used
//! one database, each would overwrite what the other has committed. So while programs of a mount hold `fcntl` locks on
//! an index, the mount itself holds a lock on it, the *claim*, which excludes the programs of all other mounts. The
//! mount keeps the locks of its own programs, and decides their conflicts itself.
//!
//! For the cluster, a claim is an ordinary lock. It covers every offset that a program can use, so it also excludes the
//! programs on mounts of earlier releases.

use super::indexes::Indexes;
use super::{Claim, ClaimedLocks, LockTable, TableState};
use keelfs_fs::{Ino, LockMode, LockOwner, LockRange, Locks, Refusal, SessionId};

/// The lock owner of a claim. The kernel makes the owner numbers of programs by scrambling addresses, and never uses
/// this one.
pub const CLAIMANT: LockOwner = LockOwner::Posix(u64::MAX);
/// Offsets in `fcntl` are signed.
pub const CLAIMED: LockRange = LockRange { start: 0, end: i64::MAX as u64 };
pub const CLAIM_MODE: LockMode = LockMode::Exclusive;

impl LockTable {
    /// The answer decides whether the lock is kept in the mount or in the cluster, and the unlock must go to the same
    /// place. So the answer stays the same while any `fcntl` lock on the inode is requested or held, even if the file
    /// is renamed meanwhile.
    pub fn needs_claim(&self, ino: Ino, owner: LockOwner) -> bool {
        self.state.lock().needs_claim(ino, owner, &self.indexes)
    }

    pub fn claim_session(&self, ino: Ino) -> Option<SessionId> {
        match self.state.lock().claims.get(&ino)? {
            Claim::GrantedIn(session) => Some(*session),
            Claim::Unknown => None,
        }
    }

    /// With `None`, the outcome of the claim is unknown. The lock request that needs the claim must already be counted,
    /// or [`LockTable::take_unused_claim`] could have the new claim released.
    pub fn set_claimed(&self, ino: Ino, session: Option<SessionId>) {
        let claim = session.map_or(Claim::Unknown, Claim::GrantedIn);
        self.state.lock().claims.insert(ino, claim);
    }

    /// If this returns an owner, the mount must release that owner's lock in the cluster, and call
    /// [`LockTable::release_ended`].
    pub fn take_unused_claim(&self, ino: Ino) -> Option<LockOwner> {
        let mut state = self.state.lock();
        let owner = state.take_unused_claim(ino)?;
        let released_owners = 1;
        state.release_started(ino, released_owners);
        Some(owner)
    }

    /// Run `work` on the locks that programs hold on claimed files. These locks end with the session that holds the
    /// claims, and later sessions have higher numbers.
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

    /// If the owner is [`CLAIMANT`], the claim ends, and with it the locks of all owners.
    pub fn release_claimed(&self, ino: Ino, owner: LockOwner) {
        let ClaimedLocks { session, locks } = &mut *self.claimed.lock();
        if owner == CLAIMANT { locks.forget(ino) } else { locks.release_owner(ino, *session, owner) }
    }
}

impl TableState {
    pub(super) fn needs_claim(&self, ino: Ino, owner: LockOwner, indexes: &Indexes) -> bool {
        // The databases use only `fcntl` locks on an index.
        if matches!(owner, LockOwner::Flock(_)) {
            return false;
        }
        if self.claims.contains_key(&ino) {
            return true;
        }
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
