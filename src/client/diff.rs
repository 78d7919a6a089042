//! What has changed since a snapshot.
//!
//! A node finds the inodes that differ between an old and a new tree, and lists their names in both trees. This file
//! joins an old and a new name into a pair if they mean the same file. A name that finds no partner was removed or
//! created.

use super::calls::Client;
use super::error::Result;
use super::snapshot::{Snapshot, quoted};
use super::view::view_error;
use bytes::Bytes;
use keelfs_fs::{DifferingName, FileKind, Ino};
use keelfs_proxy::ask;
use std::collections::BTreeMap;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::PathBuf;

/// One path that differs between two trees. The *old* tree is the snapshot on which [`Snapshot::diff`] is called, and
/// the *new* tree is the one that it is compared with, even if that is an earlier snapshot.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Difference {
    /// The path in the new tree. For something that was removed, the path in the old tree.
    pub path: PathBuf,
    /// How it differs.
    pub kind: DifferenceKind,
    /// What is at the path.
    pub file: FileKind,
}

/// How a path differs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub enum DifferenceKind {
    /// Only the old tree has it.
    Removed,
    /// Only the new tree has it.
    Created,
    /// It has moved, with all that is in it.
    Renamed {
        /// Its path in the old tree.
        from: PathBuf,
    },
    /// It was written, or has another time, mode, owner or attribute. The entries and times of a directory do not
    /// count.
    Modified,
}

impl DifferenceKind {
    /// The word that the command line prints, and the former path after a rename.
    #[doc(hidden)]
    pub fn word_and_former_path(&self) -> (&'static str, Option<&PathBuf>) {
        match self {
            DifferenceKind::Created => ("created", None),
            DifferenceKind::Removed => ("removed", None),
            DifferenceKind::Modified => ("modified", None),
            DifferenceKind::Renamed { from } => ("renamed", Some(from)),
        }
    }
}

impl Snapshot {
    /// What differs in another snapshot, or with `None` in the live tree as of one moment. Sorted by path. The work
    /// grows with the changes, and not with the tree.
    pub async fn diff(&self, other: Option<&Snapshot>) -> Result<Vec<Difference>> {
        let old = self.client.root;
        let names = match other {
            Some(other) => self.client.differing(old, other.client.root).await,
            None => self.client.at_one_moment(|client, _| async move { client.differing(old, Ino::ROOT).await }).await,
        };
        names.map(to_differences).map_err(|error| error.during("compare the snapshot", &quoted(self.name())))
    }
}

impl Client {
    /// The names, in both trees, of all inodes that differ at and below `old` and `new`. The names arrive in pages, so
    /// `diff` compares with the live tree through a view.
    #[doc(hidden)]
    pub async fn differing(&self, old: Ino, new: Ino) -> Result<Vec<DifferingName>> {
        // The start of a page is given by an inode, and by how many names of that inode earlier pages have listed.
        const FIRST_PAGE: (Ino, u32) = (Ino(0), 0);
        let mut names = Vec::new();
        let mut next = Some(FIRST_PAGE);
        while let Some(from) = next {
            let page = self.ask(ask::differences(old, new, from)).await.map_err(view_error)?;
            names.extend(page.names);
            next = page.next;
        }
        Ok(names)
    }
}

struct Pair {
    old: DifferingName,
    new: DifferingName,
}

fn to_differences(mut names: Vec<DifferingName>) -> Vec<Difference> {
    // A name joins at most one pair, so the passes go from the closest match to the loosest.

    // The path may differ, if a directory above the inode has moved.
    let same_entry = take_pairs(&mut names, |name| (name.ino, name.parent, last_name(&name.path)));
    // The directory at that path is another inode.
    let same_path = take_pairs(&mut names, |name| (name.ino, name.path.clone()));
    let moved = take_pairs(&mut names, |name| name.ino);
    // Editors and restores put a new inode in place of the old one. If both are of one kind, they count as the same
    // file.
    let replaced_in_entry = take_pairs(&mut names, |name| (name.parent, last_name(&name.path), name.kind));
    let replaced_at_path = take_pairs(&mut names, |name| (name.path.clone(), name.kind));

    let path = |name: &DifferingName| PathBuf::from(OsStr::from_bytes(&name.path));
    let difference = |name: &DifferingName, kind| Difference { path: path(name), kind, file: name.kind };
    let mut all = Vec::new();
    for Pair { old, new } in
        [&same_entry, &same_path, &moved, &replaced_in_entry, &replaced_at_path].into_iter().flatten()
    {
        // A file that a restore has replaced with an equal copy has the same fingerprint.
        if old.fingerprint != new.fingerprint {
            all.push(difference(new, DifferenceKind::Modified));
        }
    }
    for Pair { old, new } in &moved {
        all.push(difference(new, DifferenceKind::Renamed { from: path(old) }));
    }
    for unpaired in &names {
        let kind = if unpaired.is_new { DifferenceKind::Created } else { DifferenceKind::Removed };
        all.push(difference(unpaired, kind));
    }
    all.sort_by(|a, b| (a.path.as_os_str(), &a.kind).cmp(&(b.path.as_os_str(), &b.kind)));
    all
}

fn last_name(path: &Bytes) -> Bytes {
    let slash = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    path.slice(slash..)
}

/// Remove and return the pairs of an old and a new name with the same key.
fn take_pairs<K: Ord>(names: &mut Vec<DifferingName>, key: impl Fn(&DifferingName) -> K) -> Vec<Pair> {
    let mut old_names = BTreeMap::<K, Vec<DifferingName>>::new();
    for old in names.extract_if(.., |name| !name.is_new) {
        old_names.entry(key(&old)).or_default().push(old);
    }

    let mut pairs = Vec::new();
    for new in std::mem::take(names) {
        match old_names.get_mut(&key(&new)).and_then(Vec::pop) {
            Some(old) => pairs.push(Pair { old, new }),
            None => names.push(new),
        }
    }
    names.extend(old_names.into_values().flatten());
    pairs
}
