//! Chooses the *missing* names, which a restore with `--missing` brings back: those that the snapshot has and the
//! target lacks.
//!
//! There are three special cases:
//!
//! * A name cannot come back if its directory has been replaced with a file.
//! * A name is left out if it would put a database and its [journal](super::journals) together at different ages.
//! * A hard link whose file still exists under another name becomes a link to that file again, and not a copy,
//!   [unless that would change an expiry](Target::may_link).

use super::effects::{ChangeDetector, PathMap, list, parent_of, parents_of};
use super::journals::{JournalAge, JournalNames, Journals};
use super::renewed::is_of_folder;
use super::steps::{default_ttl, expiry};
use crate::expiry::{is_folder, unless_deleted};
use crate::{Client, Result, TreePath};
use bytes::Bytes;
use keelfs_fs::ExpiryChange;
use keelfs_fs::{Attributes, FileKind, Ino, LogIndex, Refusal};
use keelfs_proxy::{Failure, ask};
use std::collections::{BTreeSet, HashMap, HashSet};

#[derive(Default)]
pub struct Missing {
    /// The names that come back, by their paths from the target, each with its source.
    pub restored: PathMap<Attributes>,
    /// Missing names that would damage a database, and why.
    pub left_out: Vec<(TreePath, String)>,
    /// Whether some names come back, and others have been created or changed since the snapshot.
    pub is_mixed: bool,
    /// For each source whose names come back as hard links instead of copies: the live file to which they are linked.
    pub links: HashMap<Ino, Ino>,
    /// The `default-ttl` of each live folder for temporary files between the target and the names that come back.
    pub live_folders: PathMap<Vec<(Bytes, Bytes)>>,
}

pub struct Target<'a> {
    pub client: &'a Client,
    pub path: &'a TreePath,
    /// What is at the path now.
    pub found: Option<Attributes>,
    pub destination: Destination,
    /// The names that come back must not expire.
    pub no_expiry: bool,
}

impl Target<'_> {
    /// All names of a file share one deadline. So a link would be wrong in two cases:
    ///
    /// * Either file has a folder deadline. Restoring the saved one would change that of the live names.
    /// * The live file has its own expiry, but the restored name must have none.
    async fn may_link(&self, source: Ino, live: Ino) -> Result<bool, Failure> {
        let expiry_of = async |ino| Ok::<_, Failure>(expiry(&self.client.ask(ask::details(ino)).await?.xattrs)?);
        let (saved, current) = (expiry_of(source).await?, expiry_of(live).await?);
        let is_own = |expiry| matches!(expiry, Some(ExpiryChange::At { .. }));
        let may_expire = is_own(saved) && !self.no_expiry;
        Ok(!is_of_folder(saved) && !is_of_folder(current) && (may_expire || !is_own(current)))
    }
}

#[derive(Clone, Copy)]
pub enum Destination {
    /// The live files descend from those in the snapshot, whose log index tells which of them have changed since.
    FormerPath { snapshot: LogIndex },
    /// The live files have no history in common with the sources.
    OtherPath,
}

impl Destination {
    pub fn is_former_path(self) -> bool {
        matches!(self, Destination::FormerPath { .. })
    }

    /// The live journals beside which no database may be restored.
    pub fn conflicting_journals(self) -> JournalAge {
        match self {
            Destination::FormerPath { snapshot } => JournalAge::WrittenAfter(snapshot),
            // A live journal there belongs to another database.
            Destination::OtherPath => JournalAge::Any,
        }
    }
}

impl Missing {
    /// `old` has all names of the snapshot's tree.
    pub async fn of(old: &PathMap<Attributes>, target: Target<'_>) -> Result<Missing> {
        let live = list(target.client, target.found).await?;
        let mut journals = Journals::knowing(target.client, target.path, live.iter());
        let mut missing = Missing::default();
        missing.choose_names(old, &live, &target, &mut journals).await?;
        if missing.restored.is_empty() {
            return Ok(missing);
        }

        missing.find_live_folders(target.client, &live).await?;

        let Some(old_top) = old.get(&b""[..]) else { return Ok(missing) };
        let detector = ChangeDetector::of(target.client, old_top, target.found.as_ref()).await?;
        // In a restore to another path, an equal file is unrelated to the source.
        let may_get_link = |source: &&Attributes| has_links(source) && target.destination.is_former_path();
        let mut without_link: HashSet<Ino> =
            missing.restored.values().filter(may_get_link).map(|source| source.ino).collect();
        for (path, found) in &live {
            // An unchanged file is the same inode as its source, or an equal copy that has taken its place.
            let Some(source) = old.get(path).filter(|source| detector.is_unchanged(path, source, found)) else {
                missing.is_mixed = true;
                continue;
            };
            if without_link.remove(&source.ino) && unless_deleted(target.may_link(source.ino, found.ino).await)? {
                missing.links.insert(source.ino, found.ino);
            }
        }

        // The loop above finds a file to link to only if the file is unchanged, and still has a name in the target.
        if let Destination::FormerPath { snapshot } = target.destination {
            let newer = missing.link_to_originals(&target, snapshot).await?;
            missing.leave_out_conflicts_with(&newer, journals, target.path, snapshot).await?;
        }
        Ok(missing)
    }

    async fn choose_names(
        &mut self,
        old: &PathMap<Attributes>,
        live: &PathMap<Attributes>,
        target: &Target<'_>,
        journals: &mut Journals<'_>,
    ) -> Result<(), Failure> {
        let age = target.destination.conflicting_journals();
        // The paths are sorted, so each directory is decided before the names in it.
        for (path, source) in old.iter().filter(|(path, _)| !live.contains_key(*path)) {
            if !self.has_directory_for(path, live) {
                continue;
            }
            let full_path = target.path.join(path);
            match journals.conflict(&full_path, source.kind, JournalNames::All, age).await? {
                Some(why) => self.left_out.push((full_path, why)),
                None => {
                    self.restored.insert(path.clone(), *source);
                }
            }
        }
        Ok(())
    }

    async fn find_live_folders(&mut self, client: &Client, live: &PathMap<Attributes>) -> Result<(), Failure> {
        let above = self.restored.keys().flat_map(|path| parents_of(path));
        for path in above.filter(|path| !path.is_empty()).collect::<BTreeSet<_>>() {
            let Some(directory) = live.get(path) else { continue };
            let xattrs = client.ask(ask::details(directory.ino)).await?.xattrs;
            if is_folder(&xattrs) {
                self.live_folders.insert(path.to_vec(), default_ttl(&xattrs));
            }
        }
        Ok(())
    }

    /// Whether the parent of this path is a directory after the restore.
    fn has_directory_for(&self, path: &[u8], live: &PathMap<Attributes>) -> bool {
        let Some(parent) = parent_of(path) else { return true };
        let found = live.get(parent).or(self.restored.get(parent));
        found.is_some_and(|found| found.kind == FileKind::Directory)
    }

    /// Link each restored source with hard links to its *original*, the same inode in the live tree, if that still has
    /// a name anywhere.
    ///
    /// Returns the linked originals whose content has changed since the snapshot, by the inodes of their sources.
    async fn link_to_originals(
        &mut self,
        target: &Target<'_>,
        since: LogIndex,
    ) -> Result<HashMap<Ino, Attributes>, Failure> {
        let mut newer = HashMap::new();
        for source in self.restored.values().filter(|source| has_links(source)) {
            if self.links.contains_key(&source.ino) {
                continue;
            }
            match target.client.ask(ask::attributes(source.ino.live())).await {
                Ok(original) if original.nlink > 0 => {
                    if !target.may_link(source.ino, original.ino).await? {
                        continue;
                    }
                    self.links.insert(source.ino, original.ino);
                    if original.version > since {
                        newer.insert(source.ino, original);
                    }
                }
                // The original was deleted, or this client may not see it. The source is then copied.
                Ok(_) | Err(Failure::Refused(Refusal::NoSuchInode | Refusal::NotPermitted)) => {}
                Err(failure) => return Err(failure),
            }
        }
        Ok(newer)
    }

    /// Suppose that `app.db` and `app.db-wal` are both missing, so that both may come back. If `app.db` comes back as a
    /// link to a `newer` file, the old copy of its journal would damage it. So the copies are checked again, as if the
    /// links existed already.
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
        // At least one name comes back as a link to new content.
        self.is_mixed |= self.restored.len() > 1;

        let mut copies = Vec::new();
        for (path, source) in self.restored.iter().filter(|(_, source)| source.kind == FileKind::File) {
            match newer.get(&source.ino) {
                Some(original) => journals.assume(&top.join(path), *original),
                None => copies.push(path.clone()),
            }
        }
        for path in copies {
            if let Some(why) = journals.conflict_of_file(&top.join(&path), JournalAge::WrittenAfter(since)).await? {
                self.restored.remove(&path);
                self.left_out.push((top.join(&path), why));
            }
        }
        Ok(())
    }

    /// Find a directory whose quota has no room for the names that come back at `top`. `None` also if the quotas cannot
    /// be read.
    pub async fn full_quota(&self, client: &Client, top: &TreePath) -> Option<TreePath> {
        let mut after = Ino(0);
        loop {
            let page = client.ask(ask::quotas(Ino::ROOT, after, u32::MAX)).await.ok()?;
            after = page.last()?.ino;
            for usage in page {
                let Ok(directory) = TreePath::new(&usage.path) else { continue };
                let added = self.added_below(&directory, top);
                if exceeds(usage.quota.files, usage.files, added.files)
                    || exceeds(usage.quota.bytes, usage.bytes, added.bytes)
                {
                    return Some(directory);
                }
            }
        }
    }

    fn added_below(&self, directory: &TreePath, top: &TreePath) -> Added {
        let mut added = Added { files: 0, bytes: 0 };
        for (path, file) in &self.restored {
            if top.join(path).as_ref().starts_with(directory) {
                added.files += 1;
                added.bytes += file.allocated;
            }
        }
        added
    }
}

struct Added {
    files: u64,
    bytes: u64,
}

/// Adding nothing always fits, even if the limit is already exceeded.
fn exceeds(limit: Option<u64>, used: u64, added: u64) -> bool {
    added > 0 && limit.is_some_and(|limit| used + added > limit)
}

fn has_links(file: &Attributes) -> bool {
    file.kind != FileKind::Directory && file.nlink > 1
}
