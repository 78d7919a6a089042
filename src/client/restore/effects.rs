//! Compares a tree that is to be restored with the live tree, path by path. `--dry-run` prints the resulting
//! [effects](Effect).

use crate::calls::DIRECTORIES_AT_ONCE;
use crate::{Client, Result, TreePath};
use futures_util::{StreamExt, TryStreamExt, stream};
use keelfs_fs::{Attributes, DirectoryEntry, FileKind, Ino, Refusal};
use keelfs_proxy::Failure;
use std::collections::{BTreeMap, HashMap};

/// A value for each name of a tree, by its path from the tree's *top*, such as `a/b`. The top itself has the empty
/// path. Each directory comes before its entries.
pub type PathMap<T> = BTreeMap<Vec<u8>, T>;

/// What a restore does at one path.
pub struct Effect {
    pub path: TreePath,
    pub kind: EffectKind,
    /// The kind of the file after the restore, or for a file that disappears, before the restore.
    pub file: FileKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EffectKind {
    Appear,
    Change,
    Disappear,
}

pub struct RestoredName {
    pub kind: FileKind,
    /// The live tree has an equal file at this path.
    pub is_unchanged: bool,
}

/// Finds out whether a file of a snapshot equals the live file at its path. It does in two cases:
///
/// * They are the same inode, and no entry has changed that inode since the snapshot.
/// * The live file is a copy with the same fingerprint, as an earlier restore makes it.
#[derive(Default)]
pub struct ChangeDetector {
    // Both maps are by path, and have only the inodes that differ between the two trees.
    old_fingerprints: HashMap<Vec<u8>, u128>,
    live_fingerprints: HashMap<Vec<u8>, u128>,
}

impl ChangeDetector {
    /// The work grows with all changes of the cluster since the snapshot.
    pub async fn of(client: &Client, old: &Attributes, live: Option<&Attributes>) -> Result<ChangeDetector> {
        let mut detector = ChangeDetector::default();
        let Some(live) = live else { return Ok(detector) };
        for name in client.differing(old.ino, live.ino).await? {
            // Only the empty path of the top has no slash to strip.
            let path = name.path.strip_prefix(b"/").unwrap_or_default();
            let fingerprints =
                if name.is_new { &mut detector.live_fingerprints } else { &mut detector.old_fingerprints };
            fingerprints.insert(path.to_vec(), name.fingerprint);
        }
        Ok(detector)
    }

    /// Whether the snapshot's inode at this path differs from its live one in any way, even only in its deadline.
    pub fn has_differed(&self, path: &[u8]) -> bool {
        self.old_fingerprints.contains_key(path)
    }

    pub fn is_unchanged(&self, path: &[u8], old: &Attributes, live: &Attributes) -> bool {
        let is_untouched = old.ino.live() == live.ino && old.change == live.change;
        let old_fingerprint = self.old_fingerprints.get(path);
        let is_equal_copy = old_fingerprint.is_some() && old_fingerprint == self.live_fingerprints.get(path);
        is_untouched || is_equal_copy
    }
}

/// All names at and below the inode `top`, which may be live or in a snapshot.
pub async fn list(client: &Client, top: Option<Attributes>) -> Result<PathMap<Attributes>, Failure> {
    let mut tree = PathMap::new();
    let Some(top) = top else { return Ok(tree) };
    let mut level = vec![(Vec::new(), top)];
    while !level.is_empty() {
        let directories = level.iter().filter(|(_, found)| found.kind == FileKind::Directory).cloned();
        let listings: Vec<_> = directories.map(|(path, directory)| entries_of(client, path, directory.ino)).collect();
        tree.extend(level);
        level = stream::iter(listings).buffer_unordered(DIRECTORIES_AT_ONCE).try_concat().await?;
    }
    Ok(tree)
}

async fn entries_of(client: &Client, path: Vec<u8>, directory: Ino) -> Result<Vec<(Vec<u8>, Attributes)>, Failure> {
    match client.entries(directory, usize::MAX).await {
        // A program has deleted the directory since its parent was listed. In a snapshot, this refusal means that the
        // whole snapshot was deleted, which is an error.
        Err(Failure::Refused(Refusal::NoSuchInode)) if directory.snapshot().is_none() => Ok(Vec::new()),
        entries => Ok(entries?.iter().map(|entry| (join(&path, entry), entry.attributes)).collect()),
    }
}

pub fn parent_of(path: &[u8]) -> Option<&[u8]> {
    if path.is_empty() {
        return None;
    }
    let end = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    Some(&path[..end])
}

/// The directories above a path, up to the top.
pub fn parents_of(path: &[u8]) -> impl Iterator<Item = &[u8]> {
    std::iter::successors(parent_of(path), |path| parent_of(path))
}

/// The effects of replacing the live tree at `top` with the restored one, sorted by path.
pub fn of_replacement(top: &TreePath, live: &PathMap<Attributes>, restored: &PathMap<RestoredName>) -> Vec<Effect> {
    let mut effects = PathMap::new();
    for (path, found) in live.iter().filter(|(path, _)| !restored.contains_key(*path)) {
        effects.insert(path.clone(), Effect { path: top.join(path), kind: EffectKind::Disappear, file: found.kind });
    }
    for (path, name) in restored.iter().filter(|(_, name)| !name.is_unchanged) {
        let kind = if live.contains_key(path) { EffectKind::Change } else { EffectKind::Appear };
        effects.insert(path.clone(), Effect { path: top.join(path), kind, file: name.kind });
    }
    effects.into_values().collect()
}

pub fn join(directory: &[u8], entry: &DirectoryEntry) -> Vec<u8> {
    join_name(directory, entry.name.as_bytes())
}

pub fn join_name(directory: &[u8], name: &[u8]) -> Vec<u8> {
    let slash: &[u8] = if directory.is_empty() { b"" } else { b"/" };
    [directory, slash, name].concat()
}
