//! A restore from a snapshot that is ready to run, and what it tells the user beforehand: its warnings and its effects.

use crate::expiry::is_folder;
use crate::restore::effects::{ChangeDetector, Effect, EffectKind, PathMap, RestoredName, of_replacement, parents_of};
use crate::restore::member_tree::prefix_of;
use crate::restore::missing::Missing;
use crate::restore::omitted;
use crate::restore::renewed::{self, ExpiryOptions, is_due};
use crate::restore::staging::Plan;
use crate::restore::steps::{expiry, has_passed};
use crate::{Client, Error, Existing, OptionNames, Result, TreePath};
use bytes::Bytes;
use keelfs_fs::*;
use keelfs_proxy::ask;
use std::collections::hash_map::Entry;
use std::collections::{HashMap, HashSet};

const LEFT_OUT_SHOWN_MAX: usize = 10;

/// A restore that has passed its checks, and has changed nothing yet.
pub struct Restore {
    /// A client that acts as root, and resolves paths in the live tree. It can read the snapshot too, by inode.
    pub(super) live: Client,
    /// Names the source and its snapshot in messages.
    pub(super) origin: String,
    /// The target.
    pub(super) to: TreePath,
    pub(super) source: Attributes,
    /// The snapshot, if the restore rolls a directory back: it replaces the directory at its former path.
    pub(super) rollback_to: Option<SnapshotEntry>,
    /// What is at the target now.
    pub(super) found: Option<Attributes>,
    pub(super) existing: Existing,
    /// The copies get no expiry. The name of that option is for advice.
    pub(super) no_expiry: bool,
    pub(super) no_expiry_option: &'static str,
    /// See [`Plan::inherits_expiry`].
    pub(super) inherits_expiry: bool,
    /// All names at and below the source.
    pub(super) names: PathMap<Attributes>,
    /// All names at and below the target. Empty if only the missing names are restored.
    pub(super) replaced: PathMap<Attributes>,
    /// How a directory is put in place. `None`: the source is no directory, or the target is a file that is kept.
    pub(super) plan: Option<Plan>,
    pub(super) forecast: Forecast,
    /// Set if only the missing names are restored.
    pub missing: Option<Missing>,
    /// If the source is a database file: its journal in the snapshot, which is not restored with it.
    pub(super) journal: Option<TreePath>,
    /// A program that has a replaced or deleted file open does not see the restored one. This filter selects such
    /// files, so that the caller can ask which mounts still use them, and warn the user.
    pub deleted_files_filter: DeletedFilesFilter,
}

/// What a restore with [a partial copy](super::partial) would leave as it is.
#[derive(Default)]
pub(super) struct Forecast {
    /// The names of the partial copy. `None`: the restore needs all names.
    pub partial_copy: Option<PathMap<Attributes>>,
    /// The live inodes that need no copy.
    pub kept: HashSet<Ino>,
}

impl Restore {
    /// Fail if a rollback would delete files only because the snapshot omits them, or has a deadline for them that has
    /// passed. `option` is the name of the option that skips this check.
    pub async fn check_expiring(&self, option: &str) -> Result {
        if let Some(snapshot) = &self.rollback_to {
            omitted::check_snapshot(&self.live, &self.to, snapshot, &self.replaced, &self.names, option).await?;
        }
        let Some(path) = self.find_renewed().await? else { return Ok(()) };
        let options = ExpiryOptions { no_expiry: self.no_expiry_option, delete_expiring: option };
        Err(renewed::refusal(&self.to, path, &options))
    }

    /// A file that would be replaced by a copy that expires at once, although it has been renewed or spared since.
    async fn find_renewed(&self) -> Result<Option<&Vec<u8>>> {
        if self.existing != Existing::Replace || self.no_expiry {
            return Ok(None);
        }
        let detector = self.change_detector().await?;
        let live_inodes: HashSet<Ino> = self.replaced.values().map(|file| file.ino).collect();
        let keeps_folder_deadlines = self.keeps_folder_deadlines().await?;
        let mut folders = HashMap::new();
        for (path, saved) in &self.names {
            let is_live = self.replaced.contains_key(path) || live_inodes.contains(&saved.ino.live());
            if is_live
                && detector.has_differed(path)
                && self.expires_at_once(path, keeps_folder_deadlines, &mut folders).await?
            {
                return Ok(Some(path));
            }
        }
        Ok(None)
    }

    /// Whether the restored name is due, and all names below it.
    async fn expires_at_once(
        &self,
        top: &Vec<u8>,
        keeps_folder_deadlines: bool,
        folders: &mut HashMap<Ino, bool>,
    ) -> Result<bool> {
        let prefix = prefix_of(top);
        let below = self.names.range(prefix.clone()..).take_while(|(path, _)| path.starts_with(&prefix));
        for (path, saved) in self.names.get_key_value(top).into_iter().chain(below) {
            let expiry = expiry(&self.xattrs_of(saved).await?).unwrap_or_default();
            if !has_passed(expiry) {
                return Ok(false);
            }
            let is_in_folder = keeps_folder_deadlines || self.is_in_saved_folder(path, folders).await?;
            if !is_due(expiry, is_in_folder) {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// As [`Plan::keeps_folder_deadlines`], also for a single file.
    pub(super) async fn keeps_folder_deadlines(&self) -> Result<bool> {
        let folder = self.live.folder_above(&self.to).await;
        let folder = folder.map_err(|failure| Error::call("restore", &self.to, &failure))?;
        Ok(folder.may_exist && !self.inherits_expiry)
    }

    /// `folders` tells for each directory that was examined before whether it is a folder.
    async fn is_in_saved_folder(&self, path: &[u8], folders: &mut HashMap<Ino, bool>) -> Result<bool> {
        for directory in parents_of(path).filter_map(|parent| self.names.get(parent)) {
            if let Entry::Vacant(unknown) = folders.entry(directory.ino) {
                unknown.insert(is_folder(&self.xattrs_of(directory).await?));
            }
            if folders[&directory.ino] {
                return Ok(true);
            }
        }
        Ok(false)
    }

    async fn xattrs_of(&self, saved: &Attributes) -> Result<Vec<(Bytes, Bytes)>> {
        let details = self.live.ask(ask::details(saved.ino)).await;
        Ok(details.map_err(|failure| Error::call("restore", &self.to, &failure))?.xattrs)
    }

    pub fn warnings(&self, options: &OptionNames) -> Vec<String> {
        let mut warnings = Vec::new();
        if let Some(journal) = &self.journal
            && self.count() > 0
        {
            warnings.push(format!(
                "the snapshot also has the journal {journal}, without which this database may lack commits or be \
                 damaged: restore their whole directory, for example to a new path with {}",
                options.to
            ));
        }

        let Some(Missing { left_out, is_mixed, .. }) = &self.missing else { return warnings };
        let shown = left_out.iter().take(LEFT_OUT_SHOWN_MAX);
        warnings.extend(shown.map(|(path, why)| format!("{path} is left out: {why}")));
        if left_out.len() > LEFT_OUT_SHOWN_MAX {
            warnings.push(format!("{} more names are left out", left_out.len() - LEFT_OUT_SHOWN_MAX));
        }
        if !left_out.is_empty() {
            warnings.push(format!(
                "to get an old database back, restore its whole directory: to a new path with {}, or with {}, which \
                 undoes all later changes in that directory",
                options.to, options.replace
            ));
        }
        if *is_mixed {
            warnings.push(format!(
                "{} has also changed in other ways since the snapshot, so old and new files are mixed there. That can \
                 confuse a database, a repository or a mail folder: restore only what was deleted",
                self.to
            ));
        }
        warnings
    }

    /// What [`Restore::run`] would change, sorted by path.
    pub async fn effects(&self) -> Result<Vec<Effect>> {
        if let Some(Missing { restored, .. }) = &self.missing {
            let appear = |(path, file): (&Vec<u8>, &Attributes)| Effect {
                path: self.to.join(path),
                kind: EffectKind::Appear,
                file: file.kind,
            };
            return Ok(restored.iter().map(appear).collect());
        }

        let detector = self.change_detector().await?;
        let restored = self.names.iter().map(|(path, source)| {
            let is_unchanged = self.replaced.get(path).is_some_and(|found| detector.is_unchanged(path, source, found));
            (path.clone(), RestoredName { kind: source.kind, is_unchanged })
        });
        Ok(of_replacement(&self.to, &self.replaced, &restored.collect()))
    }

    pub(super) async fn change_detector(&self) -> Result<ChangeDetector> {
        let detector = ChangeDetector::of(&self.live, &self.source, self.found.as_ref()).await;
        detector.map_err(|error| error.during("compare", &self.to))
    }

    /// The number of the names that are restored.
    pub fn count(&self) -> u64 {
        self.restored_names().len() as u64
    }

    pub(super) fn restored_names(&self) -> &PathMap<Attributes> {
        self.missing.as_ref().map_or(&self.names, |missing| &missing.restored)
    }
}
