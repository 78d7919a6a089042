//! Chooses the names of a snapshot that come back if only the missing ones are wanted.

use super::effects::{ChangeDetector, PathMap, list, parent_of};
use super::journals::{JournalNames, Journals};
use crate::client::{Client, Result, TreePath};
use crate::fs::{Attributes, FileKind, Ino, LogIndex, Refusal};
use crate::proxy::{Failure, ask};
use std::collections::HashMap;

#[derive(Default)]
pub struct Missing {
    pub restored: PathMap<Attributes>,
    /// Missing names that would damage a database, and why.
    pub left_out: Vec<(TreePath, String)>,
    /// Something comes back, and the target has also changed in other ways.
    pub is_mixed: bool,
    /// The live file that gets the names of a file of the snapshot, because it still has another hard link of it.
    pub links: HashMap<Ino, Ino>,
}

/// The live tree that gets the names.
pub struct Target<'a> {
    pub client: &'a Client,
    pub path: &'a TreePath,
    pub found: Option<Attributes>,
    /// The entry of the snapshot, if the names return to the same path. Otherwise they are an unrelated copy.
    pub since: Option<LogIndex>,
}

impl Missing {
    /// `old` is the tree in the snapshot.
    pub async fn of(old: &PathMap<Attributes>, target: Target<'_>) -> Result<Missing> {
        let Target { client, path: top, found, since } = target;
        let live = list(client, found).await?;
        let mut journals = Journals::knowing(client, top, live.iter());
        let mut missing = Missing::default();
        for (path, source) in old.iter().filter(|(path, _)| !live.contains_key(*path)) {
            let is_directory = |path| {
                live.get(path).or(missing.restored.get(path)).map(|found| found.kind) == Some(FileKind::Directory)
            };
            if !parent_of(path).is_none_or(is_directory) {
                continue;
            }
            let whole = top.join(path);
            let mut conflict = journals.conflict_of_directory(&whole, JournalNames::All).await?;
            if conflict.is_none() && source.kind == FileKind::File {
                conflict = journals.conflict_of_file(&whole, since.unwrap_or_default()).await?;
            }
            match conflict {
                Some(why) => missing.left_out.push((whole, why)),
                None => {
                    missing.restored.insert(path.clone(), *source);
                }
            }
        }
        let Some(old_top) = old.get(&b""[..]).filter(|_| !missing.restored.is_empty()) else { return Ok(missing) };
        let detector = ChangeDetector::of(client, old_top, found.as_ref()).await?;
        for (path, found) in &live {
            match old.get(path).filter(|source| detector.is_unchanged(path, source, found)) {
                Some(source) if has_links(source) && since.is_some() => {
                    missing.links.insert(source.ino, found.ino);
                }
                Some(_) => {}
                None => missing.is_mixed = true,
            }
        }
        if let Some(since) = since {
            let newer = missing.find_originals(client, since).await?;
            missing.keep_journals_from(&newer, journals, top, since).await?;
        }
        Ok(missing)
    }

    /// The other names of a file may be outside the target. Returns the live files that have changed since the snapshot,
    /// by their inodes in the snapshot.
    async fn find_originals(&mut self, client: &Client, since: LogIndex) -> Result<HashMap<Ino, Attributes>, Failure> {
        let mut newer = HashMap::new();
        for source in self.restored.values().filter(|source| has_links(source)) {
            if self.links.contains_key(&source.ino) {
                continue;
            }
            match client.ask(ask::attributes(source.ino.live())).await {
                Ok(original) if original.nlink > 0 => {
                    self.links.insert(source.ino, original.ino);
                    newer.extend((original.version > since).then_some((source.ino, original)));
                }
                Ok(_) | Err(Failure::Refused(Refusal::NoSuchInode | Refusal::NotPermitted)) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(newer)
    }

    /// A database that comes back as a link to a newer file still exists, and so does such a journal.
    async fn keep_journals_from(
        &mut self,
        newer: &HashMap<Ino, Attributes>,
        mut journals: Journals<'_>,
        top: &TreePath,
        since: LogIndex,
    ) -> Result<(), Failure> {
        if newer.is_empty() {
            return Ok(());
        }
        self.is_mixed |= self.restored.len() > 1;
        let mut copies = Vec::new();
        for (path, source) in self.restored.iter().filter(|(_, source)| source.kind == FileKind::File) {
            match newer.get(&source.ino) {
                Some(original) => journals.assume(&top.join(path), *original),
                None => copies.push(path.clone()),
            }
        }
        for path in copies {
            if let Some(why) = journals.conflict_of_file(&top.join(&path), since).await? {
                self.restored.remove(&path);
                self.left_out.push((top.join(&path), why));
            }
        }
        Ok(())
    }

    /// The directory whose quota has no room for the restored names at `top`, if it can be found.
    pub async fn full_quota(&self, client: &Client, top: &TreePath) -> Option<TreePath> {
        let mut after = Ino(0);
        loop {
            let quotas = client.ask(ask::quotas(Ino::ROOT, after, u32::MAX)).await.ok()?;
            after = quotas.last()?.ino;
            for quota in quotas {
                let Ok(directory) = TreePath::new(&quota.path) else { continue };
                let below = self.restored.iter().filter(|(path, _)| top.join(path).as_ref().starts_with(&directory));
                let (files, bytes) =
                    below.fold((0, 0), |(files, bytes), (_, file)| (files + 1, bytes + file.allocated));
                let exceeds =
                    |limit: Option<u64>, used, more| more > 0 && limit.is_some_and(|limit| used + more > limit);
                if exceeds(quota.quota.files, quota.files, files) || exceeds(quota.quota.bytes, quota.bytes, bytes) {
                    return Some(directory);
                }
            }
        }
    }
}

fn has_links(file: &Attributes) -> bool {
    file.kind != FileKind::Directory && file.nlink > 1
}
