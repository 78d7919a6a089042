//! The names that archives leave after their increments, links and duplicates, without any file's data.

use super::effects::{PathMap, parent_of};
use super::tasks::Failed;
use crate::archive::{ListedName, MemberKind};
use std::collections::HashSet;

/// Has a `T` for each member. Hard links share the `T` of their file.
pub struct MemberTree<T> {
    /// `None`: a directory that no member describes.
    pub names: PathMap<Option<T>>,
}

impl<T> Default for MemberTree<T> {
    fn default() -> MemberTree<T> {
        MemberTree { names: PathMap::new() }
    }
}

impl<T: Clone> MemberTree<T> {
    pub fn add(&mut self, path: Vec<u8>, kind: &MemberKind, value: T) -> Result<(), Failed> {
        for parent in std::iter::successors(parent_of(&path), |path| parent_of(path)) {
            if self.names.contains_key(parent) {
                break;
            }
            self.names.insert(parent.into(), None);
        }
        match kind {
            MemberKind::Directory { names: None } => {}
            MemberKind::Directory { names: Some(names) } => self.keep_only(&path, names),
            _ => self.keep_only(&path, &[]),
        }
        let value = match kind {
            MemberKind::Link { to } => self.names.get(to).cloned().flatten().ok_or_else(|| Failed::link(&path, to))?,
            _ => value,
        };
        self.names.insert(path, Some(value));
        Ok(())
    }

    /// All names below a directory, by their paths from there.
    pub fn below(&self, directory: &[u8]) -> impl Iterator<Item = (&[u8], &Option<T>)> {
        let prefix = prefix_of(directory);
        let later = self.names.range(prefix.clone()..).filter(|(path, _)| !path.is_empty());
        later.map_while(move |(path, value)| Some((path.strip_prefix(&prefix[..])?, value)))
    }

    /// Remove the other entries of a directory, with all below them.
    fn keep_only(&mut self, directory: &[u8], names: &[ListedName]) {
        let kept: HashSet<&[u8]> = names.iter().map(|listed| &listed.name[..]).collect();
        let is_kept = |path: &[u8]| path.split(|byte| *byte == b'/').take(1).any(|name| kept.contains(name));
        let prefix = prefix_of(directory);
        let others = self.below(directory).filter(|(path, _)| !is_kept(path));
        let deleted: Vec<_> = others.map(|(path, _)| [&prefix[..], path].concat()).collect();
        for path in deleted {
            self.names.remove(&path);
        }
    }
}

fn prefix_of(directory: &[u8]) -> Vec<u8> {
    if directory.is_empty() { Vec::new() } else { [directory, b"/"].concat() }
}
