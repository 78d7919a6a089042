//! Recognizes the indexes that need a [claim](super::claims), such as `app.db-shm` of SQLite, or `lock.mdb` of LMDB.
//!
//! A lock request does not contain the file's name. So an index is recognized when the kernel looks up its name, right
//! before an open. A name that ends in `-shm` is enough. But LMDB's names also fit files of other programs. So a file
//! with such a name is only a *candidate*, until a program locks it as LMDB does.
//!
//! A program that opens an LMDB database must not wait for another mount, or this could happen (`mdb_env_excl_lock`):
//!
//! 1. A program tries an exclusive lock on the first byte of the index. With that lock, it would build the index anew.
//!    But another mount has the claim, so the program waits for a shared lock instead.
//! 2. The other mount's machine fails. The current index was only in its memory.
//! 3. The program gets the shared lock, assumes that the former holder has left a valid index, and uses an old one.
//!
//! So the mount remembers that the exclusive lock of step 1 has failed (a *conflict*), and then refuses the shared
//! lock.

use crate::kernel_cache::expiring::Expiring;
use keelfs_fs::{Ino, LockRange};
use parking_lot::Mutex;
use std::collections::HashSet;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::Instant;

const INDEX_SUFFIX: &[u8] = b"-shm";
/// LMDB's index in the directory of a database, and the suffix for a database that is one file.
const LMDB_NAME: &[u8] = b"lock.mdb";
const LMDB_SUFFIX: &[u8] = b"-lock";
/// The range that LMDB locks when it opens a database: the first byte. A range includes its `end`.
pub const LMDB_RANGE: LockRange = LockRange { start: 0, end: 0 };
/// An index is remembered until at least this many others have been looked up. At most twice as many are remembered.
const RECENT_MAX: usize = 32_768;

#[derive(Default)]
pub struct Indexes {
    recognized: Mutex<RecentInodes>,
    /// A recognized index of LMDB is in both sets, which tells it from SQLite's.
    candidates: Mutex<RecentInodes>,
    /// By inode and handle.
    lmdb_conflicts: Mutex<Expiring<(Ino, u64), ()>>,
    /// The kernel refuses a shared mapping of a file that is open for direct IO.
    maps_only_cached_files: AtomicBool,
}

/// A bounded set of inodes. When the newer half is full, it replaces the older half.
#[derive(Default)]
struct RecentInodes {
    newer: HashSet<Ino>,
    older: HashSet<Ino>,
}

impl RecentInodes {
    fn insert(&mut self, ino: Ino) {
        self.newer.insert(ino);
        if self.newer.len() >= RECENT_MAX {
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

    /// A candidate does not count until it is recognized.
    pub fn contains(&self, ino: Ino) -> bool {
        self.recognized.lock().contains(ino)
    }

    pub fn has_name_of_lmdb(&self, ino: Ino) -> bool {
        self.candidates.lock().contains(ino)
    }

    pub fn set_maps_only_cached_files(&self) {
        self.maps_only_cached_files.store(true, Relaxed);
    }

    /// Kernels before Linux 6.6 refuse a shared mapping of a file that is open for direct IO, so there SQLite's index
    /// uses the page cache. That would not be enough for LMDB, which also maps its data file. That file needs direct
    /// IO, or LMDB's `pwrite` calls on it would not be atomic.
    pub fn needs_page_cache(&self, ino: Ino) -> bool {
        self.maps_only_cached_files.load(Relaxed) && self.contains(ino) && !self.has_name_of_lmdb(ino)
    }

    pub fn note_lmdb_conflict(&self, ino: Ino, handle: u64, until: Instant) {
        self.lmdb_conflicts.lock().insert((ino, handle), (), until);
    }

    pub fn take_lmdb_conflict(&self, ino: Ino, handle: u64) -> bool {
        self.lmdb_conflicts.lock().remove(&(ino, handle)).is_some()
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
        (10..10 + RECENT_MAX as u64).for_each(|ino| indexes.record(Ino(ino), b"other-shm"));
        assert!(indexes.contains(Ino(1)) && indexes.contains(Ino(10)));
        (10..10 + RECENT_MAX as u64).for_each(|ino| indexes.record(Ino(ino), b"other-shm"));
        assert!(!indexes.contains(Ino(1)) && indexes.contains(Ino(10)));
    }
}
