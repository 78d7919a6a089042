//! Compares a tree of a snapshot with a live one, path by path.

use crate::backup::save::join;
use crate::client::{Client, Result, TreePath};
use crate::fs::{Attributes, FileKind, Refusal};
use crate::proxy::Failure;
use std::collections::{BTreeMap, HashMap};

/// By the path from the top, which is empty for the top itself. So each directory comes before its entries.
pub type PathMap<T> = BTreeMap<Vec<u8>, T>;

/// What a restore does at one path.
pub struct Effect {
    pub path: TreePath,
    pub kind: EffectKind,
    /// What is there afterwards; of what disappears, before.
    pub file: FileKind,
}

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum EffectKind {
    Appear,
    Change,
    Disappear,
}

/// Tells the files that programs have changed since a snapshot from those that are only copies by now.
#[derive(Default)]
pub struct ChangeDetector {
    /// By path, and by whether it is in the live tree.
    fingerprints: HashMap<(Vec<u8>, bool), u128>,
}

impl ChangeDetector {
    /// `old` is in a snapshot. The work grows with all changes of the cluster since then.
    pub async fn of(client: &Client, old: &Attributes, live: Option<&Attributes>) -> Result<ChangeDetector> {
        let Some(live) = live else { return Ok(ChangeDetector::default()) };
        let mut fingerprints = HashMap::new();
        for name in client.differing(old.ino, live.ino).await? {
            let path = name.path.strip_prefix(b"/").unwrap_or_default();
            fingerprints.insert((path.to_vec(), name.is_new), name.fingerprint);
        }
        Ok(ChangeDetector { fingerprints })
    }

    pub fn is_unchanged(&self, path: &[u8], old: &Attributes, live: &Attributes) -> bool {
        let [before, now] = [false, true].map(|is_live| self.fingerprints.get(&(path.to_vec(), is_live)));
        (old.ino.live() == live.ino && old.change == live.change) || (before.is_some() && before == now)
    }
}

/// All names at and below an inode. `None` has none.
pub async fn list(client: &Client, top: Option<Attributes>) -> Result<PathMap<Attributes>, Failure> {
    let mut left: Vec<_> = top.map(|top| (Vec::new(), top)).into_iter().collect();
    let mut tree = PathMap::new();
    while let Some((path, found)) = left.pop() {
        if found.kind == FileKind::Directory {
            match client.entries(found.ino, usize::MAX).await {
                // A program has deleted it meanwhile.
                Err(Failure::Refused(Refusal::NoSuchInode)) if found.ino.snapshot().is_none() => continue,
                entries => left.extend(entries?.iter().map(|entry| (join(&path, entry), entry.attributes))),
            }
        }
        tree.insert(path, found);
    }
    Ok(tree)
}

/// The directory of a path in a [`PathMap`]. The top has none.
pub fn parent_of(path: &[u8]) -> Option<&[u8]> {
    let end = path.iter().rposition(|byte| *byte == b'/').unwrap_or(0);
    (!path.is_empty()).then(|| &path[..end])
}

/// The effects of replacing the live tree at `top`, sorted by path. `restored` has for each path the kind of its file,
/// and whether an equal file is there now.
pub fn of_replacement(top: &TreePath, live: &PathMap<Attributes>, restored: &PathMap<(FileKind, bool)>) -> Vec<Effect> {
    let mut effects = PathMap::new();
    for (path, found) in live.iter().filter(|(path, _)| !restored.contains_key(*path)) {
        effects.insert(path.clone(), (EffectKind::Disappear, found.kind));
    }
    for (path, (file, _)) in restored.iter().filter(|(_, (_, is_unchanged))| !is_unchanged) {
        let kind = if live.contains_key(path) { EffectKind::Change } else { EffectKind::Appear };
        effects.insert(path.clone(), (kind, *file));
    }
    effects.into_iter().map(|(path, (kind, file))| Effect { path: top.join(&path), kind, file }).collect()
}
