//! Chooses the names of a snapshot that a restore with `--missing` brings back.
//!
//! For example, a user has deleted `photos/a.jpg` after the snapshot, and has edited `photos/b.jpg`. Then `a.jpg` comes
//! back, and `b.jpg` stays as it is. There are three special cases:
//!
//! * A name whose directory has become a file cannot come back.
//! * A name that would [damage a database](super::journals) is left out.
//! * A hard link whose file still exists under another name becomes a link to that file again, and not a copy.

use super::effects::{ChangeDetector, PathMap, list, parent_of};
use super::journals::{JournalNames, Journals};
use crate::client::{Client, Result, TreePath};
use crate::fs::{Attributes, FileKind, Ino, LogIndex, Refusal};
use crate::proxy::{Failure, ask};
use std::collections::HashMap;

/// What a restore of the missing names does.
#[derive(Default)]
pub struct Missing {
    /// The names that come back, with their inodes in the snapshot.
    pub restored: PathMap<Attributes>,
    /// Missing names that would damage a database, and why.
    pub left_out: Vec<(TreePath, String)>,
    /// Something comes back, and the target has also changed in other ways.
    pub is_mixed: bool,
    /// For a file of the snapshot that has hard links: the live file that its missing names are linked to.
    pub links: HashMap<Ino, Ino>,
}

/// The live tree that gets the names.
pub struct Target<'a> {
    pub client: &'a Client,
    pub path: &'a TreePath,
    /// What is at the path now.
    pub found: Option<Attributes>,
    /// The log entry of the snapshot, if the names return to their former path. `None`: they are an unrelated copy.
    pub since: Option<LogIndex>,
}

impl Missing {
    /// Compare the tree `old` of a snapshot with the target.
    pub async fn of(old: &PathMap<Attributes>, target: Target<'_>) -> Result<Missing> {
        let Target { client, path: top, found: live_top, since } = target;
        let live = list(client, live_top).await?;
        let mut journals = Journals::knowing(client, top, live.iter());

        // Choose the names. A directory comes before its entries, so it is known by then whether it comes back.
        let mut missing = Missing::default();
        for (path, source) in old.iter().filter(|(path, _)| !live.contains_key(*path)) {
            if !missing.has_directory_for(path, &live) {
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
        if missing.restored.is_empty() {
            return Ok(missing);
        }

        // Compare the names that stay with the snapshot. An unchanged file can get its missing hard links back.
        let Some(old_top) = old.get(&b""[..]) else { return Ok(missing) };
        let detector = ChangeDetector::of(client, old_top, live_top.as_ref()).await?;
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
            let newer = missing.link_to_originals(client, since).await?;
            missing.leave_out_conflicts_with(&newer, journals, top, since).await?;
        }
        Ok(missing)
    }

    /// Whether the parent of this path is a directory after the restore. The top has no parent, and needs none.
    fn has_directory_for(&self, path: &[u8], live: &PathMap<Attributes>) -> bool {
        let Some(parent) = parent_of(path) else { return true };
        let found = live.get(parent).or(self.restored.get(parent));
        found.is_some_and(|found| found.kind == FileKind::Directory)
    }

    /// Add to `links` the restored files whose own inode still has a name, which may be outside the target. Returns
    /// those of these live files that have changed since the snapshot, by their inodes in the snapshot.
    async fn link_to_originals(
        &mut self,
        client: &Client,
        since: LogIndex,
    ) -> Result<HashMap<Ino, Attributes>, Failure> {
        let mut newer = HashMap::new();
        for source in self.restored.values().filter(|source| has_links(source)) {
            if self.links.contains_key(&source.ino) {
                continue;
            }
            match client.ask(ask::attributes(source.ino.live())).await {
                Ok(original) if original.nlink > 0 => {
                    self.links.insert(source.ino, original.ino);
                    if original.version > since {
                        newer.insert(source.ino, original);
                    }
                }
                Ok(_) | Err(Failure::Refused(Refusal::NoSuchInode | Refusal::NotPermitted)) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(newer)
    }

    /// A name that comes back as a link to a `newer` file does not have the old content. If that file is a database or
    /// a journal, an old copy of its counterpart must not come back beside it. So check the copies again.
    async fn leave_out_conflicts_with(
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
            let page = client.ask(ask::quotas(Ino::ROOT, after, u32::MAX)).await.ok()?;
            after = page.last()?.ino;
            for usage in page {
                let Ok(directory) = TreePath::new(&usage.path) else { continue };
                let mut added_files = 0;
                let mut added_bytes = 0;
                for (path, file) in &self.restored {
                    if top.join(path).as_ref().starts_with(&directory) {
                        added_files += 1;
                        added_bytes += file.allocated;
                    }
                }
                if exceeds(usage.quota.files, usage.files, added_files)
                    || exceeds(usage.quota.bytes, usage.bytes, added_bytes)
                {
                    return Some(directory);
                }
            }
        }
    }
}

fn exceeds(limit: Option<u64>, used: u64, added: u64) -> bool {
    added > 0 && limit.is_some_and(|limit| used + added > limit)
}

/// Whether this is a file with several names.
fn has_links(file: &Attributes) -> bool {
    file.kind != FileKind::Directory && file.nlink > 1
}
