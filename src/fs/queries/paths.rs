//! Paths of inodes, for messages and lists.

use crate::state::State;
use crate::{Ino, LogIndex};
use std::collections::BTreeSet;

impl State {
    /// Paths of at most `count` files with data in the body of this entry. O(n) in extents.
    ///
    /// The paths come from the newest tree that uses the body: the live tree, or else a snapshot, whose paths begin
    /// with `/.snapshots/NAME`. A file with several names is listed once, and a file without a name as `<inode N>`.
    pub fn files_of_body(&self, index: LogIndex, count: usize) -> Vec<Vec<u8>> {
        let snapshots = self.snapshots.all().iter().rev();
        let snapshot_trees =
            snapshots.map(|snapshot| (format!("/.snapshots/{}", snapshot.record.name), &*snapshot.tree));
        let mut trees = [(String::new(), self)].into_iter().chain(snapshot_trees);
        let Some((prefix, tree)) = trees.find(|(_, tree)| tree.derived.bodies.contains_key(&index)) else {
            return Vec::new();
        };

        let extents = tree.extents.iter().filter(|(_, extent)| extent.index == index);
        let files: BTreeSet<Ino> = extents.map(|((ino, _), _)| *ino).collect();
        files.into_iter().take(count).map(|ino| [prefix.as_bytes(), &tree.path_of(ino)].concat()).collect()
    }

    /// One path of an inode; `<inode N>` if it has no name, or the path is too long.
    pub(super) fn path_of(&self, ino: Ino) -> Vec<u8> {
        match self.path_to(ino) {
            Some(path) if path.is_empty() => b"/".into(),
            Some(path) => path,
            None => format!("<inode {}>", ino.0).into_bytes(),
        }
    }
}
