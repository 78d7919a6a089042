//! Computes in memory which names the restore of some archives would create, without any file's data.
//!
//! An archive has a *member* for each name, but not all members remain. A later member replaces an earlier one with the
//! same path. And in an incremental backup, a directory lists its names, which deletes all others. For example, a full
//! backup has `d/a` and `d/b`, and the incremental backup lists only `a` for `d`. The tree then has `d` and `d/a`.

use super::effects::{PathMap, parent_of};
use super::tasks::Failed;
use keelfs_archive::{ListedName, MemberKind};
use std::collections::HashSet;

/// The names that exist after the members that were added so far. The caller gives a value with each member, such as
/// its position in the archive, and the tree stores that value under the member's path. A hard link gets the value of
/// the file to which it links.
pub struct MemberTree<T> {
    /// The keys are paths from the *top*, the directory that was saved, whose own path is empty.
    pub names: PathMap<Described<T>>,
}

/// What the archives say about a name.
pub enum Described<T> {
    /// It has a member, for which the caller gave this value.
    Member(T),
    /// It has no member of its own, but there are members below it.
    ImpliedDirectory,
}

impl<T> Described<T> {
    fn member(&self) -> Option<&T> {
        match self {
            Described::Member(value) => Some(value),
            Described::ImpliedDirectory => None,
        }
    }
}

impl<T> Default for MemberTree<T> {
    fn default() -> MemberTree<T> {
        MemberTree { names: PathMap::new() }
    }
}

impl<T: Clone> MemberTree<T> {
    /// Apply the next member. Fails if it is a link to a file that is not in the tree.
    pub fn add(&mut self, path: Vec<u8>, kind: &MemberKind, value: T) -> Result<(), Failed> {
        self.add_missing_parents(&path);
        match kind {
            // Only the directories of an incremental backup list their names. Any other directory deletes nothing.
            MemberKind::Directory { names: None } => {}
            MemberKind::Directory { names: Some(listed) } => self.remove_unlisted(&path, listed),
            // The member is no directory, but may replace one. Then nothing remains below the path.
            _ => self.remove_unlisted(&path, &[]),
        }

        let value = match kind {
            MemberKind::Link { to } => self.member(to).cloned().ok_or_else(|| Failed::link(&path, to))?,
            _ => value,
        };
        self.names.insert(path, Described::Member(value));
        Ok(())
    }

    fn add_missing_parents(&mut self, path: &[u8]) {
        for parent in std::iter::successors(parent_of(path), |path| parent_of(path)) {
            if self.names.contains_key(parent) {
                break;
            }
            self.names.insert(parent.into(), Described::ImpliedDirectory);
        }
    }

    /// The value of the member at this path, if there is one.
    fn member(&self, path: &[u8]) -> Option<&T> {
        self.names.get(path)?.member()
    }

    /// As [`MemberTree::member`], for changing the value.
    pub fn member_mut(&mut self, path: &[u8]) -> Option<&mut T> {
        match self.names.get_mut(path)? {
            Described::Member(value) => Some(value),
            Described::ImpliedDirectory => None,
        }
    }

    /// The values of all names that have a member.
    pub fn members(&self) -> impl Iterator<Item = &T> {
        self.names.values().filter_map(Described::member)
    }

    /// All names below a directory, by their paths from there.
    pub fn below(&self, directory: &[u8]) -> impl Iterator<Item = (&[u8], &Described<T>)> {
        let prefix = prefix_of(directory);
        // The map is sorted, so the paths with this prefix are adjacent, and end at the first path without it. If
        // `directory` is the top, the range begins with the top's own empty path, which must be skipped.
        let from_prefix = self.names.range(prefix.clone()..).filter(|(path, _)| !path.is_empty());
        from_prefix.map_while(move |(path, value)| Some((path.strip_prefix(&prefix[..])?, value)))
    }

    /// Remove the entries of a directory that are not `listed`, with all below them.
    fn remove_unlisted(&mut self, directory: &[u8], listed: &[ListedName]) {
        let kept: HashSet<&[u8]> = listed.iter().map(|entry| &entry.name[..]).collect();
        let is_kept = |path: &[u8]| kept.contains(first_name(path));
        let prefix = prefix_of(directory);
        let unlisted = self.below(directory).filter(|(path, _)| !is_kept(path));
        let deleted: Vec<_> = unlisted.map(|(path, _)| [&prefix[..], path].concat()).collect();
        for path in deleted {
            self.names.remove(&path);
        }
    }
}

fn first_name(path: &[u8]) -> &[u8] {
    path.split(|byte| *byte == b'/').next().unwrap_or_default()
}

/// How the paths below this directory begin.
fn prefix_of(directory: &[u8]) -> Vec<u8> {
    if directory.is_empty() { Vec::new() } else { [directory, b"/"].concat() }
}
