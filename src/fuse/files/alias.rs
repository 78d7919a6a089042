//! The numbers by which the kernel knows `.snapshots` and all that is in it.
//!
//! The kernel allows a directory only one name, but `a/.snapshots/s/b` and `a/b/.snapshots/s` are the same inode of the
//! cluster. So the kernel gets an *alias* instead of the inode's number: a number that also depends on the directory
//! whose `.snapshots` was entered. It is a hash, so that a listing can show it without a record.

use keelfs_fs::Ino;
pub use keelfs_fs::SNAPSHOTS_NAME as SNAPSHOTS;

/// Aliases have the numbers from here to the [placeholders](crate::callers::replay), which begin at twice this number.
const FIRST: u64 = 1 << 61;

/// An inode of a snapshot, or `.snapshots` itself, and how it was reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Alias {
    /// The live directory through whose `.snapshots` it was reached.
    pub entered: Ino,
    /// The inode in a snapshot. For `.snapshots` itself, this equals `entered`.
    pub ino: Ino,
}

impl Alias {
    pub fn of_snapshots_directory(directory: Ino) -> Alias {
        Alias { entered: directory, ino: directory }
    }

    /// Whether this is `.snapshots` itself.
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
    number.0 / FIRST == 1
}
