//! The directory in which each orphan had its last name. It tells whether a client with a scoped certificate may still read
//! the orphan, and which restore has replaced it.
//!
//! This is neither hashed nor exported, and no command depends on it. So a state that was loaded from a snapshot knows
//! only the places of later orphans.

use crate::Ino;
use imbl::OrdMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastParents {
    directories: OrdMap<Ino, Ino>,
    /// How many orphans name each directory. The place of a deleted directory is kept as long as there are any.
    named: OrdMap<Ino, u64>,
}

impl LastParents {
    pub(crate) fn insert(&mut self, orphan: Ino, directory: Ino) {
        self.directories.insert(orphan, directory);
        let count = self.named.entry(directory).or_default();
        *count = count.saturating_add(1);
    }

    /// The inode is no orphan any more: it was deleted, or has a name again.
    pub(crate) fn remove(&mut self, mut ino: Ino, exists: impl Fn(Ino) -> bool) {
        while !self.named.contains_key(&ino)
            && let Some(directory) = self.directories.remove(&ino)
        {
            match self.named.get(&directory).copied() {
                Some(count @ 2..) => drop(self.named.insert(directory, count.saturating_sub(1))),
                _ => drop(self.named.remove(&directory)),
            }
            if exists(directory) {
                return;
            }
            ino = directory;
        }
    }

    /// The directory of an orphan's last name; if that was removed too, the directory of that one, and so on.
    pub(crate) fn above(&self, orphan: Ino) -> impl Iterator<Item = Ino> + '_ {
        let directory = |ino: &Ino| self.directories.get(ino).copied();
        std::iter::successors(directory(&orphan), directory)
    }
}
