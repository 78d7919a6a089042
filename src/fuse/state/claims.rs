//! Files that only one mount at a time may lock: the indexes of SQLite's write-ahead logs.
//!
//! Processes share such an index as mapped memory, and mappings are not coherent between mounts. If two mounts used one
//! database in WAL mode, each would have its own index and overwrite what the other has committed. So while programs of
//! a mount hold `fcntl` locks on an index, the mount itself holds a lock on it, the *claim*, which excludes the
//! programs of all other mounts.
//!
//! For the cluster, a claim is an ordinary lock. It covers every offset that a program can use. The locks of the
//! mount's own programs are stored at greater offsets. So the exclusion also works with mounts of earlier releases,
//! which have no claims.
//!
//! A lock request does not contain the file's name. So an index is recognized when the kernel looks up its name, which
//! it does right before an open.

use keelfs_fs::{Ino, LockMode, LockOwner, LockRange};
use parking_lot::Mutex;
use std::collections::HashSet;

/// The suffix that SQLite appends to the name of a database.
const INDEX_SUFFIX: &[u8] = b"-shm";
/// An index is remembered until at least this many others have been looked up. At most twice as many are remembered.
const SEEN_MAX: usize = 32_768;
/// The owner of a claim. The kernel's owner numbers are scrambled addresses, and never this one.
pub const CLAIMANT: LockOwner = LockOwner::Posix(u64::MAX);
/// The first offset that no program can use.
const STORED_START: u64 = 1 << 63;
/// The range of a claim.
pub const CLAIMED: LockRange = LockRange { start: 0, end: STORED_START - 1 };
pub const CLAIM_MODE: LockMode = LockMode::Exclusive;

/// The range at which a program's lock on a claimed file is stored.
pub fn to_stored(range: LockRange) -> LockRange {
    LockRange { start: range.start | STORED_START, end: range.end | STORED_START }
}

pub fn is_stored(range: LockRange) -> bool {
    range.start >= STORED_START
}

/// The program's range of a stored one.
pub fn to_program(range: LockRange) -> LockRange {
    LockRange { start: range.start & !STORED_START, end: range.end & !STORED_START }
}

/// The most recently looked up indexes.
#[derive(Default)]
pub struct Indexes(Mutex<Seen>);

#[derive(Default)]
struct Seen {
    newer: HashSet<Ino>,
    older: HashSet<Ino>,
}

impl Indexes {
    pub fn record(&self, ino: Ino, name: &[u8]) {
        if !name.ends_with(INDEX_SUFFIX) {
            return;
        }
        let mut seen = self.0.lock();
        seen.newer.insert(ino);
        if seen.newer.len() >= SEEN_MAX {
            seen.older = std::mem::take(&mut seen.newer);
        }
    }

    pub fn contains(&self, ino: Ino) -> bool {
        let seen = self.0.lock();
        seen.newer.contains(&ino) || seen.older.contains(&ino)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_range_of_a_program_is_stored_beyond_the_claim() {
        let range = |start, end| LockRange { start, end };
        // As `translate` returns them: a range to the end of the file has no end.
        for (program, stored) in [
            (range(120, 128), range(STORED_START + 120, STORED_START + 128)),
            (range(0, u64::MAX), range(STORED_START, u64::MAX)),
        ] {
            assert_eq!(to_stored(program), stored);
            assert!(is_stored(stored) && !is_stored(program) && stored.start > CLAIMED.end);
        }
        assert_eq!(to_program(range(STORED_START + 120, STORED_START + 128)), range(120, 128));
        assert_eq!(to_program(to_stored(range(7, u64::MAX))), range(7, i64::MAX as u64), "the kernel's end of a file");
    }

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
