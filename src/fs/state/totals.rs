//! How much is below each directory: the basis of quotas.
//!
//! The *total* of a directory is the number of names below it, and the bytes of the files with these names. A file
//! with three names counts three times. That makes the total a plain sum of the directory's entries and of the totals
//! of its subdirectories, and a directory that is moved takes its total along. A change updates only the directories
//! above it, so its cost depends on the depth of the tree, and not on the size of the tree.

use crate::Ino;
use imbl::OrdMap;
use std::collections::BTreeMap;

/// A number of names, and the bytes of data behind them; holes do not count. The numbers wrap around, so that a sum
/// that was added can always be subtracted again.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Total {
    pub(crate) files: u64,
    pub(crate) bytes: u64,
}

impl Total {
    pub(crate) const ZERO: Total = Total { files: 0, bytes: 0 };

    pub(crate) fn file(bytes: u64) -> Total {
        Total { files: 1, bytes }
    }

    pub(crate) fn plus(self, other: Total) -> Total {
        Total { files: self.files.wrapping_add(other.files), bytes: self.bytes.wrapping_add(other.bytes) }
    }

    pub(crate) fn times(self, factor: u64) -> Total {
        Total { files: self.files.wrapping_mul(factor), bytes: self.bytes.wrapping_mul(factor) }
    }

    pub(crate) fn minus(self, other: Total) -> Total {
        Total { files: self.files.wrapping_sub(other.files), bytes: self.bytes.wrapping_sub(other.bytes) }
    }
}

pub(crate) struct Counted {
    pub(crate) directory: Ino,
    pub(crate) ino: Ino,
    pub(crate) is_directory: bool,
    pub(crate) bytes: u64,
}

/// The totals of all directories that are not empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Totals(OrdMap<Ino, Total>);

impl Totals {
    pub(crate) fn get(&self, directory: Ino) -> Total {
        self.0.get(&directory).copied().unwrap_or_default()
    }

    pub(crate) fn set(&mut self, directory: Ino, total: Total) {
        match total {
            Total::ZERO => self.0.remove(&directory),
            _ => self.0.insert(directory, total),
        };
    }

    pub(crate) fn count(entries: impl Iterator<Item = Counted>) -> Totals {
        let mut totals = BTreeMap::<Ino, Total>::new();
        let mut parents = BTreeMap::<Ino, Ino>::new();
        // For each directory, how many of its subdirectories have not been added to its total yet.
        let mut pending = BTreeMap::<Ino, u64>::new();

        for entry in entries {
            add_to(&mut totals, entry.directory, Total::file(entry.bytes));
            if entry.is_directory {
                parents.insert(entry.ino, entry.directory);
                let count = pending.entry(entry.directory).or_default();
                *count = count.saturating_add(1);
            }
        }

        // From the leaves up, add each directory to its parent once the directory's own total is complete.
        let mut complete: Vec<Ino> = parents.keys().filter(|ino| !pending.contains_key(ino)).copied().collect();
        while let Some(directory) = complete.pop() {
            let Some(parent) = parents.get(&directory).copied() else { continue };
            let total = totals.get(&directory).copied().unwrap_or_default();
            add_to(&mut totals, parent, total);
            match pending.get_mut(&parent) {
                Some(count) if *count > 1 => *count = count.saturating_sub(1),
                // This was the parent's last pending subdirectory.
                _ => complete.push(parent),
            }
        }
        Totals(totals.into_iter().collect())
    }
}

fn add_to(totals: &mut BTreeMap<Ino, Total>, directory: Ino, more: Total) {
    let total = totals.entry(directory).or_default();
    *total = total.plus(more);
}
