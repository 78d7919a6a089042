//! Files that only one mount at a time may lock: the indexes of SQLite's write-ahead logs, and the lock files of LMDB.
//!
//! Processes share such an *index* as mapped memory, and mappings are not coherent between mounts. If two mounts used one
//! database, each would have its own index and overwrite what the other has committed. So while programs of
//! a mount hold `fcntl` locks on an index, the mount itself holds a lock on it, the *claim*, which excludes the
//! programs of all other mounts.
//!
//! For the cluster, a claim is an ordinary lock. It covers every offset that a program can use, so the exclusion also
//! works with mounts of earlier releases, which have no claims. The locks of the mount's own programs stay in the mount.
//!
//! A lock request does not contain the file's name. So an index is recognized when the kernel looks up its name, which
//! it does right before an open. Other programs use names like those of LMDB, so there the first lock must fit too.
//!
//! LMDB tries an exclusive lock on the first byte. With it, LMDB builds the index anew. Without it, LMDB waits for a shared
//! lock, and then trusts the index (`mdb_env_excl_lock`). That wait must fail if the holder is another mount, whose machine
//! may end without writing the index.

use crate::kernel_cache::expiring::Expiring;
use keelfs_fs::{Ino, LockMode, LockOwner, LockRange, Locks, Refusal, SessionId};
use parking_lot::Mutex;
use std::collections::HashSet;

/// The suffix that SQLite appends to the name of a database.
const INDEX_SUFFIX: &[u8] = b"-shm";
/// LMDB's index in the directory of a database, and the suffix for a database that is one file.
const LMDB_NAME: &[u8] = b"lock.mdb";
const LMDB_SUFFIX: &[u8] = b"-lock";
pub const LMDB_RANGE: LockRange = LockRange { start: 0, end: 0 };
/// An index is remembered until at least this many others have been looked up. At most twice as many are remembered.
const SEEN_MAX: usize = 32_768;
/// The owner of a claim. The kernel's owner numbers are scrambled addresses, and never this one.
pub const CLAIMANT: LockOwner = LockOwner::Posix(u64::MAX);
/// The range of a claim.
pub const CLAIMED: LockRange = LockRange { start: 0, end: i64::MAX as u64 };
pub const CLAIM_MODE: LockMode = LockMode::Exclusive;

/// The locks of programs on claimed files.
#[derive(Default)]
pub struct ClaimedLocks(Mutex<(SessionId, Locks)>);

impl ClaimedLocks {
    /// Use the locks of this session. Those of an earlier one have ended with their claims.
    pub fn of<T>(&self, session: SessionId, work: impl FnOnce(&mut Locks) -> Result<T, Refusal>) -> Result<T, Refusal> {
        let mut newest = self.0.lock();
        if session > newest.0 {
            *newest = (session, Locks::default());
        }
        if session == newest.0 { work(&mut newest.1) } else { Err(Refusal::SessionEnded) }
    }

    pub fn release(&self, ino: Ino, owner: LockOwner) {
        let (session, locks) = &mut *self.0.lock();
        if owner == CLAIMANT { locks.forget(ino) } else { locks.release_owner(ino, *session, owner) }
    }
}

/// The most recently looked up indexes.
#[derive(Default)]
pub struct Indexes {
    recognized: Mutex<Seen>,
    /// Files with a name that LMDB uses.
    candidates: Mutex<Seen>,
    /// The handles whose exclusive lock on an index of LMDB has just failed because of another mount.
    pub turned_away: Mutex<Expiring<(Ino, u64), ()>>,
}

#[derive(Default)]
struct Seen {
    newer: HashSet<Ino>,
    older: HashSet<Ino>,
}

impl Seen {
    fn insert(&mut self, ino: Ino) {
        self.newer.insert(ino);
        if self.newer.len() >= SEEN_MAX {
            self.older = std::mem::take(&mut self.newer);
        }
    }

    fn contains(&self, ino: Ino) -> bool {
        self.newer.contains(&ino) || self.older.contains(&ino)
    }
}

impl Indexes {
    pub fn record(&self, ino: Ino, name: &[u8]) {
        if name.ends_with(INDEX_SUFFIX) {
            self.recognize(ino);
        } else if name == LMDB_NAME || name.ends_with(LMDB_SUFFIX) {
            self.candidates.lock().insert(ino);
        }
    }

    pub fn recognize(&self, ino: Ino) {
        self.recognized.lock().insert(ino);
    }

    pub fn contains(&self, ino: Ino) -> bool {
        self.recognized.lock().contains(ino)
    }

    pub fn has_name_of_lmdb(&self, ino: Ino) -> bool {
        self.candidates.lock().contains(ino)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_index_is_remembered_until_enough_others_were_looked_up() {
        let indexes = Indexes::default();
        indexes.record(Ino(1), b"db-shm");
        indexes.record(Ino(2), b"db-wal");
        assert!(indexes.contains(Ino(1)) && !indexes.contains(Ino(2)));
        (10..10 + SEEN_MAX as u64).for_each(|ino| indexes.record(Ino(ino), b"other-shm"));
        assert!(indexes.contains(Ino(1)) && indexes.contains(Ino(10)));
        (10..10 + SEEN_MAX as u64).for_each(|ino| indexes.record(Ino(ino), b"other-shm"));
        assert!(!indexes.contains(Ino(1)) && indexes.contains(Ino(10)));
    }
}
