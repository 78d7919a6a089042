//! The numbers by which the kernel knows `.snapshots` and all that is in it.
//!
//! The kernel allows a directory only one name. But each directory has a `.snapshots`, so `a/.snapshots/s/b` and
//! `a/b/.snapshots/s` are two names of one directory: `a/b` in the snapshot `s`. Therefore the kernel gets an *alias*
//! instead of the inode's number: a number that also depends on the directory whose `.snapshots` was entered.
//!
//! The alias is a hash of these two inodes. So a listing can show the aliases of its entries, and the mount need not
//! remember them until the kernel looks one up.

use keelfs_fs::Ino;
pub use keelfs_fs::SNAPSHOTS_NAME as SNAPSHOTS;

/// Aliases are the numbers `FIRST..2 * FIRST`. The numbers from `2 * FIRST` on are for the
/// [made-up inodes](crate::callers::replay) of the mount option `notify`.
const FIRST: u64 = 1 << 61;

/// An inode of a snapshot, or `.snapshots` itself, and how it was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alias {
    /// The live directory through whose `.snapshots` it was reached.
    pub entered: Ino,
    /// The inode in a snapshot, whose number differs from all live inodes. For `.snapshots` itself, this equals
    /// `entered`.
    pub ino: Ino,
}

impl Alias {
    pub fn of_snapshots_directory(directory: Ino) -> Alias {
        Alias { entered: directory, ino: directory }
    }

    pub fn is_snapshots_directory(self) -> bool {
        self.entered == self.ino
    }

    /// The number that the kernel gets.
    pub fn number(self) -> Ino {
        let hash = xxhash_rust::xxh3::xxh3_64_with_seed(&self.ino.0.to_le_bytes(), self.entered.0);
        Ino(FIRST + hash % FIRST)
    }
}

pub fn is_alias(number: Ino) -> bool {
    (FIRST..2 * FIRST).contains(&number.0)
}
