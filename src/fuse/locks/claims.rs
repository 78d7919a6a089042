//! Files that only one mount at a time may lock: the indexes of SQLite's write-ahead logs, and the lock files of LMDB.
//!
//! Processes share such an *index* as mapped memory, and mappings are not coherent between mounts. If two mounts used
//! one database, each would have its own index and overwrite what the other has committed. So while programs of a mount
//! hold `fcntl` locks on an index, the mount itself holds a lock on it, the *claim*, which excludes the programs of all
//! other mounts.
//!
//! For the cluster, a claim is an ordinary lock. It covers every offset that a program can use, so it also excludes the
//! programs on mounts of earlier releases, which send their locks to the cluster as usual.
//!
//! Under a claim, the locks of the mount's own programs are not sent to the cluster. The mount keeps them, and decides
//! their conflicts itself.

use super::indexes::Indexes;
use super::{Claim, ClaimedLocks, LockTable, TableState};
use keelfs_fs::{Ino, LockMode, LockOwner, LockRange, Locks, Refusal, SessionId};

/// The lock owner under which the mount holds a claim. No program has this owner number: the kernel makes the numbers
/// of programs by scrambling addresses, and never uses this one.
pub const CLAIMANT: LockOwner = LockOwner::Posix(u64::MAX);
/// The range of a claim: up to the largest offset that a program can name, as offsets in `fcntl` are signed.
pub const CLAIMED: LockRange = LockRange { start: 0, end: i64::MAX as u64 };
pub const CLAIM_MODE: LockMode = LockMode::Exclusive;

impl LockTable {
    /// Whether this mount must claim the inode before this owner may lock it.
    ///
    /// The answer decides whether the lock is kept in the mount or in the cluster, and the unlock must go to the same
    /// place. So the answer stays the same while any `fcntl` lock on the inode is requested or held, even if the file
    /// is renamed meanwhile.
    pub fn needs_claim(&self, ino: Ino, owner: LockOwner) -> bool {
        self.state.lock().needs_claim(ino, owner, &self.indexes)
    }

    /// The session in which this mount is known to have claimed the inode.
    pub fn claim_session(&self, ino: Ino) -> Option<SessionId> {
        match self.state.lock().claims.get(&ino)? {
            Claim::GrantedIn(session) => Some(*session),
            Claim::Unknown => None,
        }
    }

    /// Record that the cluster has granted the claim in this session. With `None`, the outcome of the claim is unknown.
    ///
    /// The program's lock request that needs the claim must already be entered in this table. Otherwise
    /// [`LockTable::take_unused_claim`] could find no user of the new claim, and have it released.
    pub fn set_claimed(&self, ino: Ino, session: Option<SessionId>) {
        let claim = session.map_or(Claim::Unknown, Claim::GrantedIn);
        self.state.lock().claims.insert(ino, claim);
    }

    /// If no program of this mount needs the claim any more, remove its record, and return its owner [`CLAIMANT`].
    /// The caller must then release that owner's lock in the cluster, and call [`LockTable::release_ended`].
    pub fn take_unused_claim(&self, ino: Ino) -> Option<LockOwner> {
        let mut state = self.state.lock();
        let owner = state.take_unused_claim(ino)?;
        let released_owners = 1;
        state.release_started(ino, released_owners);
        Some(owner)
    }

    /// Run `work` on the locks that programs hold on claimed files.
    ///
    /// These locks end with the session that holds the claims, and later sessions have higher numbers. So a call with a
    /// newer session discards all locks, and a call with an older session is refused.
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

    /// Release the locks that the mount keeps for this owner on a claimed file. If the owner is [`CLAIMANT`], the claim
    /// ends, and with it the locks of all owners.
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
        // The table has an entry for each requester of locks on the inode, which says whether those locks are kept
        // under a claim. All `fcntl` locks on the inode must be kept in the same place, so follow an existing entry.
        // Only for the first request does it matter whether the file is recognized as an index.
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
