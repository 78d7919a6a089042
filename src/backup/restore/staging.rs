//! The hidden directory of a restore: creating it, making its tree visible in one log entry, and cleaning up.
//!
//! A restore may fail after hours, and programs must never see a part of its result. So the restored tree is first
//! uploaded into a hidden directory, and one command then *publishes* it: makes it visible at the *target*, the path
//! that the user has named. That command depends on the target, for example `/app`:
//!
//! * If `/app` does not exist, the hidden directory is created beside it, and is *renamed* to `/app`.
//! * If `/app` is a directory, the hidden directory is created inside it. Then the two directories *exchange* their
//!   attributes and all their entries other than the hidden directory itself. Afterwards `/app` has the restored
//!   entries, and the hidden directory has the old entries and is deleted. `/app` remains the same inode for the mounts
//!   and programs that use it, and even the root can be restored in this way.
//! * If `/app` is a directory with entries, a *merge* is tried before an exchange. A merge exchanges only the entries
//!   that differ, at any depth. A restore with `--missing` is always a merge, which only adds the names that the target
//!   lacks.
//!
//! These commands are [`RestoreStep`]s. If some nodes run a release without them, ordinary commands are sent instead.
//!
//! After a failure, the error says whether the target has changed, and how to delete what is left.

use super::databases::Databases;
use super::steps::{self, StepSender};
use super::upload::{ABOVE_QUOTA, Headroom, SavedAttributes, TOO_MANY_NAMES, Top, Upload};
use crate::backup::nightly::record;
use crate::client::{Client, Error, ErrorKind, Existing, TreePath, remove_entry};
use crate::fs::*;
use crate::limits::{EXCHANGED_BYTES_MAX, EXCHANGED_NAME_BYTES, RESTORED_BYTES_MAX};
use crate::proxy::{Failure, ask};
use bytes::Bytes;
use std::time::Duration;

/// Only root may read the tree before it is complete.
const HIDDEN_MODE: u32 = 0o700;
/// After a failure, the hidden directory is deleted. If the deletion takes longer than this, a warning announces it.
const SILENT_TIME: Duration = Duration::from_secs(1);

/// How a running restore communicates with the user, or with the program that has started it.
pub trait Observer: Send {
    /// Resolves when the user wants to end the present step, for example with Ctrl-C.
    fn interrupted(&mut self) -> impl Future<Output = ()> + Send;
    /// Show a warning. The restore continues.
    fn warn(text: &str);
}

/// What a restore has found at its target before changing anything, and how the restored tree will be put there.
pub struct Plan {
    /// The path of the target.
    path: TreePath,
    /// The names in the target now.
    pub old_names: Vec<Name>,
    placement: Placement,
    /// The directory in which the hidden one is created: the target if that exists, and otherwise its parent.
    parent: Attributes,
    parent_path: TreePath,
    /// The room in the quotas that will apply to the restored tree. `None`: it is unknown, or no quota can apply.
    space: Option<Space>,
    /// Whether the tree comes from a backup of keelfs or from a snapshot. These record the quota and the expiry of the
    /// saved directory, which replace those of the target. The archive of another program usually records neither.
    is_backup: bool,
    /// Whether the restore goes on although a database runs in the target.
    pub is_forced: bool,
}

/// How the tree becomes visible.
enum Placement {
    /// The target does not exist. The hidden directory gets this name.
    Rename(Name),
    /// The target is a directory, whose entries are exchanged or merged.
    Exchange {
        /// The attributes of the target before the restore.
        old: SavedAttributes,
        /// The target keeps its quota, instead of getting that of the archive.
        keeps_quota: bool,
    },
}

/// A restore whose hidden directory exists.
pub struct Staging {
    plan: Plan,
    /// Whether the present content of the target is replaced, is kept (`--missing`), or is not allowed to exist.
    existing: Existing,
    steps: StepSender,
    hidden: DirectoryEntry,
    hidden_path: TreePath,
    /// See [`Observer::warn`].
    warn: fn(&str),
}

/// Why the tree has not become visible.
struct Unpublished {
    error: Error,
    /// The publishing command got no reply, so the tree may have become visible after all.
    is_unknown: bool,
}

impl Unpublished {
    /// The tree is certainly not visible.
    fn certainly(error: Error) -> Unpublished {
        Unpublished { error, is_unknown: false }
    }
}

impl Plan {
    /// Look at the target. It must be a directory, or a free name in a directory.
    pub async fn new(client: &Client, path: &TreePath, is_backup: bool) -> Result<Plan, Error> {
        let failed = |failure: Failure| Error::call("restore", path, &failure);
        let mut plan = match client.find(path).await.map_err(failed)? {
            Some(found) if found.kind != FileKind::Directory => {
                return Err(Error::other(format!(
                    "cannot restore {path}: it exists, and is not a directory; name another path"
                )));
            }
            Some(found) => Plan::for_exchange(client, path, found, is_backup).await.map_err(failed)?,
            None => Plan::for_rename(client, path, is_backup).await?,
        };

        // Knowing the room in the quotas lets an upload that is too large fail early. If the query fails, nothing is
        // lost, because the publishing command checks the quotas in any case.
        if let Some(ino) = plan.lowest_lasting_quota(client).await.map_err(failed)? {
            plan.space = client.ask(ask::space(ino)).await.ok();
        }
        Ok(plan)
    }

    async fn for_exchange(
        client: &Client,
        path: &TreePath,
        target: Attributes,
        is_backup: bool,
    ) -> Result<Plan, Failure> {
        // The target keeps its quota in two cases. The archive of another program usually records no quota. And a
        // client with a scoped certificate sees its directory as the root, whose quota the nodes forbid it to change.
        let keeps_quota = !is_backup || (client.proxy.nodes().is_scoped() && target.ino == Ino::ROOT);
        let old = metadata(client, &target).await?;
        let entries = client.entries(target.ino, usize::MAX).await?;
        Ok(Plan {
            path: path.clone(),
            old_names: entries.into_iter().map(|entry| entry.name).collect(),
            placement: Placement::Exchange { old, keeps_quota },
            parent: target,
            parent_path: path.clone(),
            space: None,
            is_backup,
            is_forced: false,
        })
    }

    async fn for_rename(client: &Client, path: &TreePath, is_backup: bool) -> Result<Plan, Error> {
        let (parent_path, name) = path.parent_and_name().map_err(|error| error.during("restore", path))?;
        let found = client.find(&parent_path).await.map_err(|failure| Error::call("restore", path, &failure))?;
        let Some(parent) = found else {
            let why = format!("{parent_path} does not exist; restore or create that directory");
            return Err(Error::new(ErrorKind::NotFound, why).during("restore", path));
        };
        Ok(Plan {
            path: path.clone(),
            old_names: Vec::new(),
            placement: Placement::Rename(name),
            parent,
            parent_path,
            space: None,
            is_backup,
            is_forced: false,
        })
    }

    /// The lowest directory whose present quota, if it has one, will apply to the restored tree. That is the target if
    /// it keeps its quota, and otherwise the directory above the target. `None`: the target is the root and gets a new
    /// quota, so no present quota will apply.
    async fn lowest_lasting_quota(&self, client: &Client) -> Result<Option<Ino>, Failure> {
        let replaces_quota = matches!(self.placement, Placement::Exchange { keeps_quota: false, .. });
        if !replaces_quota {
            return Ok(Some(self.parent.ino));
        }
        let Some((above, _)) = self.path.split() else { return Ok(None) };
        Ok(Some(client.resolve(&above).await?.ino))
    }

    /// After a restore, programs may still have replaced or deleted files open, and so not see the restored ones. The
    /// returned filter selects such files, so that the caller can ask which mounts still use them.
    ///
    /// If the target exists, the filter selects all that was below it. `is_return` says that the tree is restored to
    /// the path at which it was saved, so a target that does not exist may have been deleted. The names of deleted
    /// directories are unknown, so the filter then selects all directories that were deleted in the target's parent.
    pub fn deleted_files_filter(&self, is_return: bool) -> DeletedFilesFilter {
        match self.placement {
            Placement::Exchange { .. } => DeletedFilesFilter { within: vec![self.parent.ino], directories_in: None },
            Placement::Rename(_) => {
                DeletedFilesFilter { within: Vec::new(), directories_in: is_return.then_some(self.parent.ino) }
            }
        }
    }
}

impl Staging {
    /// Create the hidden directory.
    pub async fn create(client: &Client, plan: Plan, existing: Existing, warn: fn(&str)) -> Result<Staging, Error> {
        let failed = |failure: Failure| Error::call("restore", &plan.path, &failure);
        let name = format!("{}{}", RestoreStep::HIDDEN, uuid::Uuid::new_v4().simple());
        let name = Name::new(name.as_bytes()).map_err(|why| Error::other(why.to_string()))?;
        let location = Location { parent: plan.parent.ino, name: name.clone() };

        // Try to create the directory with a `RestoreStep`. If that is refused as unsupported, some nodes run an
        // earlier release, and the whole restore uses ordinary commands.
        let mut steps = StepSender { client: client.as_root(), has_restore_steps: true };
        let mut made = make_hidden(&steps, &location).await;
        if made == Err(Refusal::Unsupported.into()) {
            steps.has_restore_steps = false;
            check_exchange(&steps, &plan, &name).await?;
            made = make_hidden(&steps, &location).await;
        }

        // The entry is needed for `remove_entry`. It comes from no listing, so it has no position (cookie) in one.
        let hidden = DirectoryEntry { name, cookie: 0, attributes: made.map_err(failed)? };
        // The restored tree must not inherit an expiry or access lists from the directory around the hidden one.
        steps.disinherit(&hidden.attributes).await.map_err(failed)?;
        let hidden_path = plan.parent_path.join(hidden.name.as_bytes());
        Ok(Staging { plan, existing, steps, hidden, hidden_path, warn })
    }

    /// Begin to fill the hidden directory. With `checks_limits`, the upload fails as soon as it exceeds a limit of the
    /// target, such as a quota. Pass `false` if an incremental backup follows, because that may delete the excess.
    pub fn upload(&self, checks_limits: bool) -> Upload {
        let headroom = checks_limits.then(|| self.headroom());
        Upload::new(self.steps.clone(), self.ino(), self.default_attributes(), headroom)
    }

    /// The inode of the hidden directory. The publishing commands call it `inner`: it is the entry `name` of their
    /// `directory`.
    fn ino(&self) -> Ino {
        self.hidden.attributes.ino
    }

    /// The attributes that the target has after the restore, unless an archive has others.
    fn default_attributes(&self) -> SavedAttributes {
        match &self.plan.placement {
            Placement::Rename(_) => SavedAttributes::of_new_directory(),
            Placement::Exchange { old, .. } => old.clone(),
        }
    }

    /// How much the upload may create. With more, the publishing command would certainly be refused. That command
    /// accepts a restored tree that fits into the quotas, or is no larger than the old content that it replaces.
    fn headroom(&self) -> Headroom {
        let Plan { old_names, placement, space, .. } = &self.plan;
        let room_in = |allowance: Option<Allowance>| match allowance {
            Some(Allowance { available, .. }) if old_names.is_empty() => available,
            // The target's old content will be deleted, which may free the whole quota.
            Some(Allowance { limit, available: 1.. }) => limit,
            // Either there is no quota, or the quota is full. The old content may exceed a full quota by any amount,
            // and a restored tree of the same size would be accepted. So no bound is known.
            _ => u64::MAX,
        };

        // An exchange moves the old and the new names of the target in one log entry, so their total size is limited.
        // A rename moves only the name of the hidden directory.
        let is_rename = matches!(placement, Placement::Rename(_));
        let name_bytes_max = if self.steps.has_restore_steps { RESTORED_BYTES_MAX } else { EXCHANGED_BYTES_MAX };
        let old_name_bytes: usize = old_names.iter().map(|name| name.as_bytes().len() + EXCHANGED_NAME_BYTES).sum();
        Headroom {
            name_bytes: if is_rename { usize::MAX } else { name_bytes_max.saturating_sub(old_name_bytes) },
            files: room_in(space.and_then(|space| space.files)),
            bytes: room_in(space.and_then(|space| space.bytes)),
        }
    }

    /// Wait until `load` has filled the hidden directory, publish the tree, and clean up.
    ///
    /// `load` yields the number of restored names, which is returned, and the quota, expiry and time of the saved
    /// directory. If the user interrupts `load`, the hidden directory is deleted. A second interruption ends that
    /// deletion.
    pub async fn complete(
        &self,
        load: impl Future<Output = Result<(u64, Top), Error>>,
        observer: &mut impl Observer,
    ) -> Result<u64, Error> {
        let checked_load = async {
            let loaded = load.await?;
            self.check_databases().await?;
            Ok(loaded)
        };
        let loaded = tokio::select! {
            loaded = checked_load => loaded,
            () = observer.interrupted() => Err(Error::other(format!("cannot restore {}: interrupted", self.plan.path))),
        };
        // The user cannot interrupt the publishing, whose reply tells whether the target has changed.
        let published = match loaded {
            Ok((names, top)) => self.publish(&top).await.map(|()| (names, top)),
            Err(error) => Err(Unpublished::certainly(error)),
        };
        match published {
            Ok((names, top)) => {
                self.finish(&top, observer.interrupted()).await;
                Ok(names)
            }
            Err(unpublished) => Err(self.abandon(unpublished, observer.interrupted()).await),
        }
    }

    /// Fail if a database runs in a target that is to be replaced. The callers have checked this before the upload too,
    /// but an upload can take hours.
    async fn check_databases(&self) -> Result<(), Error> {
        if self.existing != Existing::Replace || self.plan.is_forced {
            return Ok(());
        }
        let databases = Databases::at(&self.steps.client, &self.plan.path).await?;
        let Some(evidence) = databases.running.first() else { return Ok(()) };
        let why = format!("a database was started during the restore: {evidence}. Stop it, and repeat the restore");
        Err(Error::other(why).during("restore", &self.plan.path))
    }

    /// Make the tree visible, and explain a refusal to the user.
    async fn publish(&self, top: &Top) -> Result<(), Unpublished> {
        let path = &self.plan.path;
        let why = match self.try_publish(top.quota).await {
            Ok(()) => return Ok(()),
            Err(Failure::Refused(Refusal::TOO_MUCH_WORK)) if self.only_adds() => {
                "too much is missing for one step; restore its subdirectories one by one, or all of it into a new \
                 directory, without --missing"
            }
            Err(Failure::Refused(Refusal::Unsupported)) if self.only_adds() => {
                "some nodes run a release before 0.6.0; upgrade them"
            }
            Err(Failure::Refused(Refusal::TOO_MUCH_WORK)) => TOO_MANY_NAMES,
            // When names are only added, the quotas of the target and below it apply too, and not only those above it.
            Err(Failure::Refused(Refusal::QuotaExceeded)) if self.only_adds() => {
                let why = "the missing files would exceed a quota (see `keelfs quota`)";
                return Err(Unpublished::certainly(Error::new(ErrorKind::QuotaExceeded, why).during("restore", path)));
            }
            Err(Failure::Refused(Refusal::QuotaExceeded)) => ABOVE_QUOTA,
            Err(failure) => {
                return Err(Unpublished {
                    error: Error::call("restore", path, &failure),
                    is_unknown: failure == Failure::Unknown,
                });
            }
        };
        Err(Unpublished::certainly(Error::other(format!("cannot restore {path}: {why}"))))
    }

    /// Send the command that makes the tree visible. `quota` is that of the saved directory.
    async fn try_publish(&self, quota: Quota) -> Result<(), Failure> {
        match &self.plan.placement {
            Placement::Rename(to) => self.rename(to, quota).await,
            Placement::Exchange { keeps_quota, .. } => {
                let new_quota = if *keeps_quota { None } else { Some(quota) };
                self.merge_or_exchange(new_quota).await
            }
        }
    }

    async fn rename(&self, to: &Name, quota: Quota) -> Result<(), Failure> {
        let directory = self.plan.parent.ino;
        let name = self.hidden.name.clone();
        let inner = self.ino();
        if quota.is_limited() {
            self.steps.submit(Command::SetQuota { ino: inner, quota }).await?;
        }

        let command = if self.steps.has_restore_steps {
            Command::Restore(RestoreStep::Rename { directory, name, inner, to: to.clone() })
        } else {
            Command::Rename {
                from: Location { parent: directory, name },
                to: Location { parent: directory, name: to.clone() },
                mode: RenameMode::NoReplace,
                moved: Some(inner),
                replaced: None,
            }
        };
        self.steps.submit(command).await
    }

    /// Put the tree into the existing target. Without a `new_quota`, the target keeps its own.
    async fn merge_or_exchange(&self, new_quota: Option<Quota>) -> Result<(), Failure> {
        let inner = self.ino();
        if !self.only_adds() {
            // The target will get the attributes of the hidden directory. The root has extended attributes that record
            // the nightly backups, and these must survive the restore. So copy them to the hidden directory.
            let target_now = metadata(&self.steps.client, &self.plan.parent).await?;
            record::copy(&self.steps.client, target_now.xattrs, inner).await?;
        }
        let is_merged = self.try_merge(new_quota).await?;
        if is_merged {
            return Ok(());
        }

        let directory = self.plan.parent.ino;
        let name = self.hidden.name.clone();
        let command = if self.steps.has_restore_steps {
            Command::Restore(RestoreStep::Exchange { directory, name, inner, quota: new_quota })
        } else {
            Command::ExchangeEntries { directory, name, inner }
        };
        self.steps.submit(command).await
    }

    /// Try to publish the tree with a merge, which keeps the inodes of unchanged files. Returns `false` if the caller
    /// must exchange all entries instead, because the target is empty and so has no files to keep, or because the nodes
    /// refuse the merge as too large or as unknown.
    ///
    /// If only missing names are restored, the result is never `false`, because an exchange would remove the existing
    /// names. The target then also keeps its quota.
    async fn try_merge(&self, new_quota: Option<Quota>) -> Result<bool, Failure> {
        let only_adds = self.only_adds();
        if self.plan.old_names.is_empty() && !only_adds {
            return Ok(false);
        }
        let merge = RestoreStep::Merge {
            directory: self.plan.parent.ino,
            name: self.hidden.name.clone(),
            inner: self.ino(),
            quota: if only_adds { None } else { new_quota },
            only_adds,
        };
        let why = match self.steps.submit(Command::Restore(merge)).await {
            Err(Failure::Refused(Refusal::TOO_MUCH_WORK)) if !only_adds => "it is too large to compare in one step",
            Err(Failure::Refused(Refusal::Unsupported)) if !only_adds => "some nodes run a release before 0.6.0",
            merged => return merged.map(|()| true),
        };
        (self.warn)(&format!(
            "replacing all directories and files below {}, also unchanged ones, because {why}; afterwards, restart the \
             containers and programs that use them",
            self.plan.path
        ));
        Ok(false)
    }

    /// Whether only missing names are restored.
    fn only_adds(&self) -> bool {
        self.existing == Existing::Keep
    }

    /// After the tree has become visible: delete what it has replaced, unless `interrupted` comes first, and give the
    /// target the time and the expiry of the saved directory. A failure here no longer fails the restore.
    async fn finish(&self, top: &Top, interrupted: impl Future<Output = ()>) {
        let Placement::Exchange { old, keeps_quota } = &self.plan.placement else {
            // After a rename, the hidden directory is the target, and lacks only its expiry.
            return self.set_expiry(self.ino(), top.expiry).await;
        };
        if self.only_adds() {
            // The target keeps all its attributes, and nothing was replaced. Only the hidden directory must go.
            return self.remove_old().await;
        }

        let old_quota = steps::quota(&old.xattrs).unwrap_or_default();
        self.finish_quota(old_quota, top.quota, *keeps_quota).await;
        tokio::select! {
            () = self.remove_old() => {}
            () = interrupted => (self.warn)(&format!("interrupted; delete what was replaced with {}", self.removal_command())),
        }
        // In an exchange, the parent of the hidden directory is the target itself.
        self.set_parent_mtime(top.mtime).await;

        // The root cannot expire.
        let target = self.plan.parent.ino;
        if target != Ino::ROOT {
            // If a backup has no expiry for its directory, the target loses its own.
            let default = self.plan.is_backup.then_some(ExpiryChange::Clear);
            self.set_expiry(target, top.expiry.or(default)).await;
        }
    }

    /// If the `saved` directory had another quota than the target's `old` one, tell the user which quota the target has
    /// now. Without restore steps, the exchange could not replace the quota, so that is done here.
    async fn finish_quota(&self, old: Quota, saved: Quota, keeps_quota: bool) {
        // If the archive of another program has no quota, that says nothing about the saved directory.
        let is_saved_known = self.plan.is_backup || saved.is_limited();
        if old == saved || !is_saved_known {
            return;
        }
        let is_replaced = if keeps_quota {
            false
        } else if self.steps.has_restore_steps {
            // The entry that made the tree visible has set the quota.
            true
        } else {
            self.steps.submit(Command::SetQuota { ino: self.plan.parent.ino, quota: saved }).await.is_ok()
        };

        let path = &self.plan.path;
        let text = |quota: Quota| if quota.is_limited() { syntax::quota_text(quota) } else { "none".into() };
        let old = text(old);
        let new = text(saved);
        if is_replaced {
            (self.warn)(&format!("the quota of {path} was {old}, and is now that of the backup: {new}"))
        } else {
            (self.warn)(&format!("the quota of {path} stays {old}; the restored directory had {new}"))
        }
    }

    async fn set_expiry(&self, ino: Ino, expiry: Option<ExpiryChange>) {
        let Some(expiry) = expiry else { return };
        if let Err(failure) = self.steps.submit(Command::SetExpiry { ino, expiry }).await {
            (self.warn)(&format!("cannot restore the expiry of {}: {failure}", self.plan.path));
        }
    }

    /// Remove the hidden directory, which has the old entries after an exchange.
    async fn remove_old(&self) {
        let Staging { hidden, hidden_path, steps, .. } = self;
        let parent = self.plan.parent.ino;
        let removed = if self.existing == Existing::Refuse {
            // This restore may delete no files, and has found the target empty. But others may have created files there
            // since, which are now in the hidden directory. So that directory is removed only if it is empty.
            let command = Command::RemoveDirectory { parent, name: hidden.name.clone(), expected: Some(self.ino()) };
            steps.submit(command).await
        } else {
            remove_entry(&steps.client, parent, hidden).await
        };
        match removed {
            Ok(()) => {}
            Err(Failure::Refused(Refusal::NotEmpty)) => (self.warn)(&format!(
                "{} was empty at the start: what others have created there since is now in {hidden_path}",
                self.plan.path
            )),
            Err(failure) => (self.warn)(&format!(
                "cannot delete what was replaced: {failure}; delete it with {}",
                self.removal_command()
            )),
        }
    }

    /// Set the modification time of the directory that contained the hidden one. Removing the hidden directory has
    /// changed that time. A failure is ignored.
    async fn set_parent_mtime(&self, mtime: Option<TimeChange>) {
        let changes = AttributeChanges { mtime, ..AttributeChanges::default() };
        let _ = self.steps.set_attributes(self.plan.parent.ino, changes).await;
    }

    /// Clean up after a failure: remove the hidden directory, unless `interrupted` comes first. Returns the error, with
    /// what has become of the target. If it is unknown whether the tree was published, nothing is removed.
    async fn abandon(
        &self,
        Unpublished { error, is_unknown }: Unpublished,
        interrupted: impl Future<Output = ()>,
    ) -> Error {
        let path = &self.plan.path;
        let hidden_path = &self.hidden_path;
        if is_unknown {
            let advice = match self.existing {
                Existing::Replace => "Repeating this restore is safe",
                // --replace would delete files that this restore was told to keep.
                Existing::Refuse | Existing::Keep => "If files are still missing, repeat this restore",
            };
            return error.and(&format!(
                "{path} has either the old or the restored files, and {hidden_path} may have the others. {advice}. When \
                 {path} is complete, delete any remainder with {}",
                self.removal_command()
            ));
        }

        // This future never ends. It only prints its warning while the removal runs.
        let warn_if_slow = async {
            tokio::time::sleep(SILENT_TIME).await;
            (self.warn)("deleting the unfinished copy; Ctrl-C leaves it");
            std::future::pending().await
        };
        let is_removed = tokio::select! {
            removed = self.remove_hidden() => removed.is_ok(),
            () = warn_if_slow => false,
            () = interrupted => false,
        };
        let error = error.and(&format!("{path} was not changed"));
        if is_removed {
            error
        } else {
            error.and(&format!("delete the unfinished copy with {}", self.removal_command()))
        }
    }

    /// The shell command with which the user can delete the hidden directory.
    fn removal_command(&self) -> String {
        format!("`keelfs rm --recursive {}`", bash_word(&self.hidden_path.as_bytes().escape_ascii().to_string()))
    }

    /// Remove the hidden directory with the unfinished tree.
    async fn remove_hidden(&self) -> Result<(), Failure> {
        let client = &self.steps.client;
        let parent = &self.plan.parent;
        let parent_now = client.ask(ask::attributes(parent.ino)).await?;
        remove_entry(client, parent.ino, &self.hidden).await?;

        // Creating and removing the hidden directory has changed the parent's modification time. The parent gets its
        // former time back, unless others have changed its entries too. The version of a directory is the index of the
        // last log entry that changed its names. The log entry that created the hidden directory gave its index to both
        // directories, so the parent kept that version until the removal only if nobody else changed its names.
        if parent_now.version == self.hidden.attributes.version {
            self.set_parent_mtime(Some(TimeChange::To(parent.mtime))).await;
        }
        Ok(())
    }
}

/// Quote a path that has escapes as in `\xff`, for a command that the user will copy into bash.
pub fn bash_word(escaped: &str) -> String {
    let is_plain = escaped.chars().all(|sign| sign.is_ascii_alphanumeric() || "/.-_".contains(sign));
    if is_plain { escaped.into() } else { format!("$'{escaped}'") }
}

async fn make_hidden(steps: &StepSender, location: &Location) -> Result<Attributes, Failure> {
    let changes = AttributeChanges { mode: Some(HIDDEN_MODE), ..AttributeChanges::default() };
    steps.make(location.clone(), NewNode::Directory, changes, Bytes::new()).await
}

/// The mode, the owner and the extended attributes of a directory in the cluster.
async fn metadata(client: &Client, found: &Attributes) -> Result<SavedAttributes, Failure> {
    let xattrs = match client.ask(ask::details(found.ino)).await {
        Ok(details) => details.xattrs,
        // A node that lacks this query cannot exchange directories either. Continue, so that `check_exchange` fails the
        // restore with an explanation.
        Err(Failure::Refused(Refusal::Unsupported)) => Vec::new(),
        Err(failure) => return Err(failure),
    };
    let changes = AttributeChanges {
        mode: Some(found.mode),
        uid: Some(found.uid),
        gid: Some(found.gid),
        ..AttributeChanges::default()
    };
    Ok(SavedAttributes { changes, xattrs })
}

/// If the plan needs an exchange, check that all nodes know that command, before anything is uploaded.
///
/// The check sends an exchange with `free_name`, which does not exist, so the command is refused in any case. The
/// reason for the refusal tells whether the nodes know the command.
async fn check_exchange(steps: &StepSender, plan: &Plan, free_name: &Name) -> Result<(), Error> {
    let Plan { path, placement: Placement::Exchange { .. }, parent, .. } = plan else { return Ok(()) };
    let trial = Command::ExchangeEntries { directory: parent.ino, name: free_name.clone(), inner: parent.ino };
    let result = steps.submit(trial).await;
    if result == Err(Refusal::Unsupported.into()) {
        Err(Error::other(format!(
            "cannot restore {path}: this directory exists, and some nodes run a release before 0.2.0 that cannot exchange \
             directories; upgrade all nodes, or name a new directory"
        )))
    } else {
        Ok(())
    }
}
