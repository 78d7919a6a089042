//! The directory in which each orphan had its last name. It decides whether a client with a scoped certificate may
//! still read the orphan, and whether a restore has replaced the orphan.
//!
//! For example, `rm -r /a/b` deletes the open file `/a/b/f`. The last parent of `f` is then `b`, and that of `b` is
//! `a`. The item for `b` stays as long as `f` exists.
//!
//! This map is neither hashed nor exported, and no command depends on it. So a state that was loaded from a Raft
//! snapshot knows only the parents of later orphans.

use crate::Ino;
use imbl::OrdMap;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct LastParents {
    /// The last parent of each orphan, and of each deleted directory that is still the last parent of an item here.
    parents: OrdMap<Ino, Ino>,
    /// For each directory, how many items of `parents` have it as their parent; never 0.
    child_counts: OrdMap<Ino, u64>,
}

impl LastParents {
    pub(crate) fn insert(&mut self, orphan: Ino, directory: Ino) {
        self.parents.insert(orphan, directory);
        let count = self.child_counts.entry(directory).or_default();
        *count = count.saturating_add(1);
    }

    /// Forget an inode that is no longer an orphan. `exists` tells whether the state still has a given inode. The item
    /// of a directory stays until its last child is removed.
    pub(crate) fn remove(&mut self, mut ino: Ino, exists: impl Fn(Ino) -> bool) {
        loop {
            let is_needed_as_parent = self.child_counts.contains_key(&ino);
            if is_needed_as_parent {
                return;
            }
            let Some(parent) = self.parents.remove(&ino) else { return };
            let siblings = self.child_counts.get(&parent).map_or(0, |count| count.saturating_sub(1));
            if siblings > 0 {
                self.child_counts.insert(parent, siblings);
            } else {
                self.child_counts.remove(&parent);
            }

            // A parent that was deleted has stayed only for its children, so it may be the next to go.
            if exists(parent) {
                return;
            }
            ino = parent;
        }
    }

    /// The last parent of an orphan; if that directory was removed too, its last parent, and so on.
    pub(crate) fn above(&self, orphan: Ino) -> impl Iterator<Item = Ino> + '_ {
        let last_parent = |ino: &Ino| self.parents.get(ino).copied();
        std::iter::successors(last_parent(&orphan), last_parent)
    }
}
