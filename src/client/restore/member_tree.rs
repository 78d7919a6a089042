//! Computes in memory which names the restore of some archives would create, without any file's data.
//!
//! A later member replaces an earlier one with the same path. And in an increment, a directory lists its names, which
//! deletes all others.

use super::effects::{PathMap, parents_of};
use super::tasks::Failed;
use keelfs_archive::{ListedName, MemberKind};
use std::collections::HashSet;

/// The names that exist after the members so far, each with a value that the caller gave with its member. A hard link
/// gets the value of the file to which it links.
pub struct MemberTree<T> {
    pub names: PathMap<Described<T>>,
}

pub enum Described<T> {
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
    /// Fails if the member is a link to a file that is not in the tree.
    pub fn add(&mut self, path: Vec<u8>, kind: &MemberKind, value: T) -> Result<(), Failed> {
        self.add_missing_parents(&path);
        match kind {
            MemberKind::Directory { names: None } => {}
            MemberKind::Directory { names: Some(listed) } => self.remove_unlisted(&path, listed),
            // The member is no directory, but may replace one.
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
        for parent in parents_of(path) {
            if self.names.contains_key(parent) {
                break;
            }
            self.names.insert(parent.into(), Described::ImpliedDirectory);
        }
    }

    pub fn member(&self, path: &[u8]) -> Option<&T> {
        self.names.get(path)?.member()
    }

    pub fn member_mut(&mut self, path: &[u8]) -> Option<&mut T> {
        match self.names.get_mut(path)? {
            Described::Member(value) => Some(value),
            Described::ImpliedDirectory => None,
        }
    }

    /// All names below a directory, by their paths from there.
    pub fn below(&self, directory: &[u8]) -> impl Iterator<Item = (&[u8], &Described<T>)> {
        let prefix = prefix_of(directory);
        // The paths with this prefix are adjacent. If `directory` is the top, the range begins with the top's own empty
        // path.
        let from_prefix = self.names.range(prefix.clone()..).filter(|(path, _)| !path.is_empty());
        from_prefix.map_while(move |(path, value)| Some((path.strip_prefix(&prefix[..])?, value)))
    }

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

pub(super) fn prefix_of(directory: &[u8]) -> Vec<u8> {
    if directory.is_empty() { Vec::new() } else { [directory, b"/"].concat() }
}
