//! Where a restored tree goes: a hidden directory first, and then its place, in one log entry.
//!
//! * A path that does not exist gets the hidden directory by a rename.
//! * A directory that exists exchanges all its entries with the hidden one, which is one of them. So
//!   it stays the same directory for mounts and programs that use it, and the root can be restored too.
//! * If it has entries, only those that differ are exchanged, at any depth. That is a merge.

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
/// If the deletion after a failure takes longer, the user is told.
const SILENT_TIME: Duration = Duration::from_secs(1);

/// Whoever waits for a restore.
pub trait Observer: Send {
    /// Resolves when the user wants to end the present step.
    fn interrupted(&mut self) -> impl Future<Output = ()> + Send;
    /// Tell what the user should know, although the restore continues.
    fn warn(text: &str);
}

/// The target, before anything is changed.
pub struct Plan {
    path: TreePath,
    /// What it contains now.
    pub old_names: Vec<Name>,
    placement: Placement,
    /// The directory that gets the hidden one.
    parent: Attributes,
    parent_path: TreePath,
    /// What the quotas leave that will hold for the restored tree.
    space: Option<Space>,
    is_backup: bool,
    /// Replace the files of running databases too.
    pub is_forced: bool,
}

/// How the tree becomes visible.
enum Placement {
    Rename(Name),
    /// `keeps_quota`: the directory keeps its quota, instead of getting that of the archive.
    Exchange {
        old: SavedAttributes,
        keeps_quota: bool,
    },
}

/// The hidden directory.
pub struct Staging {
    plan: Plan,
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
    /// It may have after all.
    is_unknown: bool,
}

impl Plan {
    pub async fn new(client: &Client, path: &TreePath, is_backup: bool) -> Result<Plan, Error> {
        let failed = |failure: Failure| Error::call("restore", path, &failure);
        let (parent, parent_path, old_names, placement) = match client.resolve(path).await {
            Ok(found) if found.kind != FileKind::Directory => {
                return Err(Error::other(format!(
                    "cannot restore {path}: it exists, and is not a directory; name another path"
                )));
            }
            Ok(found) => {
                let keeps_quota = !is_backup || (client.proxy.nodes().is_limited() && found.ino == Ino::ROOT);
                let placement =
                    Placement::Exchange { old: metadata(client, &found).await.map_err(failed)?, keeps_quota };
                let entries = client.entries(found.ino, usize::MAX).await.map_err(failed)?;
                (found, path.clone(), entries.into_iter().map(|entry| entry.name).collect(), placement)
            }
            Err(Failure::Refused(Refusal::NoSuchName)) => {
                let (parent_path, name) = path.parent_and_name().map_err(|error| error.during("restore", path))?;
                let Some(found) = client.find(&parent_path).await.map_err(failed)? else {
                    let why = format!("{parent_path} does not exist; restore or create that directory");
                    return Err(Error::new(ErrorKind::NotFound, why).during("restore", path));
                };
                (found, parent_path, Vec::new(), Placement::Rename(name))
            }
            Err(failure) => return Err(failed(failure)),
        };
        let lowest = match (&placement, path.split()) {
            (Placement::Exchange { keeps_quota: false, .. }, None) => None,
            (Placement::Exchange { keeps_quota: false, .. }, Some((above, _))) => {
                Some(client.resolve(&above).await.map_err(failed)?.ino)
            }
            _ => Some(parent.ino),
        };
        // Only for an early error: the last step checks the quotas in any case.
        let space = match lowest {
            Some(ino) => client.ask(ask::space(ino)).await.ok(),
            None => None,
        };
        Ok(Plan { path: path.clone(), old_names, placement, parent, parent_path, space, is_backup, is_forced: false })
    }

    /// Where the files were that programs may use in place of the restored ones. `is_return`: the tree was saved at
    /// this path, so a deleted directory may have had it.
    pub fn former_place(&self, is_return: bool) -> FormerPlace {
        match self.placement {
            Placement::Exchange { .. } => FormerPlace { within: vec![self.parent.ino], directories_in: None },
            Placement::Rename(_) => {
                FormerPlace { within: Vec::new(), directories_in: is_return.then_some(self.parent.ino) }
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
        let make = async |steps: &StepSender| {
            let changes = AttributeChanges { mode: Some(HIDDEN_MODE), ..AttributeChanges::default() };
            steps
                .make(
                    Location { parent: plan.parent.ino, name: name.clone() },
                    NewNode::Directory,
                    changes,
                    Bytes::new(),
                )
                .await
        };
        let mut steps = StepSender { client: client.as_root(), has_restore_steps: true };
        let mut made = make(&steps).await;
        if made == Err(Refusal::Unsupported.into()) {
            steps.has_restore_steps = false;
            check_exchange(&steps, &plan, &name).await?;
            made = make(&steps).await;
        }
        let hidden = DirectoryEntry { name, cookie: 0, attributes: made.map_err(failed)? };
        steps.disinherit(&hidden.attributes).await.map_err(failed)?;
        let hidden_path = plan.parent_path.join(hidden.name.as_bytes());
        Ok(Staging { plan, existing, steps, hidden, hidden_path, warn })
    }

    /// `is_alone`: there is only one archive. An increment may delete what exceeds a limit.
    pub fn upload(&self, is_alone: bool) -> Upload {
        Upload::new(self.steps.clone(), self.ino(), self.top(), is_alone.then(|| self.headroom()))
    }

    /// The hidden directory.
    fn ino(&self) -> Ino {
        self.hidden.attributes.ino
    }

    /// The attributes of the target, unless an archive has others.
    fn top(&self) -> SavedAttributes {
        match &self.plan.placement {
            Placement::Rename(_) => SavedAttributes::of_new_directory(),
            Placement::Exchange { old, .. } => old.clone(),
        }
    }

    fn headroom(&self) -> Headroom {
        let Plan { old_names, placement, space, .. } = &self.plan;
        let is_new = matches!(placement, Placement::Rename(_));
        // A replacement may be as large as the old content, which may exceed a full quota by any amount.
        let left = |allowance: Option<Allowance>| match allowance {
            Some(Allowance { available, .. }) if old_names.is_empty() => available,
            Some(Allowance { limit, available: 1.. }) => limit,
            _ => u64::MAX,
        };
        let limit = if self.steps.has_restore_steps { RESTORED_BYTES_MAX } else { EXCHANGED_BYTES_MAX };
        let old: usize = old_names.iter().map(|name| name.as_bytes().len() + EXCHANGED_NAME_BYTES).sum();
        Headroom {
            name_bytes: if is_new { usize::MAX } else { limit.saturating_sub(old) },
            files: left(space.and_then(|space| space.files)),
            bytes: left(space.and_then(|space| space.bytes)),
        }
    }

    /// Wait until `load` has filled the hidden directory, and make the tree visible. The first interruption ends the
    /// upload, and a second one the deletion of what was uploaded. Returns the number of names.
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
        let published = match loaded {
            Ok((names, top)) => self.publish(&top).await.map(|()| (names, top)),
            Err(error) => Err(self.refused(error)),
        };
        match published {
            Ok((names, top)) => {
                self.finish(&top, observer.interrupted()).await;
                Ok(names)
            }
            Err(unpublished) => Err(self.abandon(unpublished, observer.interrupted()).await),
        }
    }

    /// The callers check this before the upload, but an upload can take hours.
    async fn check_databases(&self) -> Result<(), Error> {
        if self.existing != Existing::Replace || self.plan.is_forced {
            return Ok(());
        }
        let databases = Databases::at(&self.steps.client, &self.plan.path).await?;
        let Some(sign) = databases.running.first() else { return Ok(()) };
        let why = format!("a database was started during the restore: {sign}. Stop it, and repeat the restore");
        Err(Error::other(why).during("restore", &self.plan.path))
    }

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
            // Also the quotas of the target and below it count.
            Err(Failure::Refused(Refusal::QuotaExceeded)) if self.only_adds() => {
                let why = "the missing files would exceed a quota (see `keelfs quota`)";
                return Err(self.refused(Error::new(ErrorKind::QuotaExceeded, why).during("restore", path)));
            }
            Err(Failure::Refused(Refusal::QuotaExceeded)) => ABOVE_QUOTA,
            Err(failure) => {
                return Err(Unpublished {
                    error: Error::call("restore", path, &failure),
                    is_unknown: failure == Failure::Unknown,
                });
            }
        };
        Err(self.refused(Error::other(format!("cannot restore {path}: {why}"))))
    }

    async fn try_publish(&self, quota: Quota) -> Result<(), Failure> {
        let (directory, name, inner) = (self.plan.parent.ino, self.hidden.name.clone(), self.ino());
        if matches!(self.plan.placement, Placement::Rename(_)) && quota.is_limited() {
            self.steps.submit(Command::SetQuota { ino: inner, quota }).await?;
        }
        if matches!(self.plan.placement, Placement::Exchange { .. }) && !self.only_adds() {
            let live = metadata(&self.steps.client, &self.plan.parent).await?;
            record::copy(&self.steps.client, live.xattrs, inner).await?;
        }
        if self.try_merge(quota).await? {
            return Ok(());
        }
        let command = match (&self.plan.placement, self.steps.has_restore_steps) {
            (Placement::Rename(to), true) => {
                Command::Restore(RestoreStep::Rename { directory, name, inner, to: to.clone() })
            }
            (Placement::Rename(to), false) => Command::Rename {
                from: Location { parent: directory, name },
                to: Location { parent: directory, name: to.clone() },
                mode: RenameMode::NoReplace,
                moved: Some(inner),
                replaced: None,
            },
            (Placement::Exchange { keeps_quota, .. }, true) => Command::Restore(RestoreStep::Exchange {
                directory,
                name,
                inner,
                quota: (!keeps_quota).then_some(quota),
            }),
            (Placement::Exchange { .. }, false) => Command::ExchangeEntries { directory, name, inner },
        };
        self.steps.submit(command).await
    }

    /// `false`: the tree must become visible in another placement.
    async fn try_merge(&self, quota: Quota) -> Result<bool, Failure> {
        let Placement::Exchange { keeps_quota, .. } = self.plan.placement else { return Ok(false) };
        let only_adds = self.only_adds();
        if self.plan.old_names.is_empty() && !only_adds {
            return Ok(false);
        }
        let (directory, name, inner) = (self.plan.parent.ino, self.hidden.name.clone(), self.ino());
        let quota = (!keeps_quota && !only_adds).then_some(quota);
        let merge = Command::Restore(RestoreStep::Merge { directory, name, inner, quota, only_adds });
        let why = match self.steps.submit(merge).await {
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

    fn only_adds(&self) -> bool {
        self.existing == Existing::Keep
    }

    /// After the tree has become visible: delete what it has replaced, unless `interrupted` comes first.
    async fn finish(&self, top: &Top, interrupted: impl Future<Output = ()>) {
        let Placement::Exchange { old, keeps_quota } = &self.plan.placement else {
            return self.set_expiry(self.ino(), top.expiry).await;
        };
        if self.only_adds() {
            return self.remove_old().await;
        }
        let (ino, path) = (self.plan.parent.ino, &self.plan.path);
        let old_quota = steps::quota(&old.xattrs).unwrap_or_default();
        let text = |quota: Quota| if quota.is_limited() { syntax::quota_text(quota) } else { "none".into() };
        if old_quota != top.quota && (self.plan.is_backup || top.quota.is_limited()) {
            let set = Command::SetQuota { ino, quota: top.quota };
            let (old, new) = (text(old_quota), text(top.quota));
            if !keeps_quota && (self.steps.has_restore_steps || self.steps.submit(set).await.is_ok()) {
                (self.warn)(&format!("the quota of {path} was {old}, and is now that of the backup: {new}"))
            } else {
                (self.warn)(&format!("the quota of {path} stays {old}; the restored directory had {new}"))
            }
        }
        tokio::select! {
            () = self.remove_old() => {}
            () = interrupted => (self.warn)(&format!("interrupted; delete what was replaced with {}", self.removal())),
        }
        self.set_time(top.mtime).await;
        if ino != Ino::ROOT {
            self.set_expiry(ino, top.expiry.or(self.plan.is_backup.then_some(ExpiryChange::Clear))).await;
        }
    }

    async fn set_expiry(&self, ino: Ino, expiry: Option<ExpiryChange>) {
        let Some(expiry) = expiry else { return };
        if let Err(failure) = self.steps.submit(Command::SetExpiry { ino, expiry }).await {
            (self.warn)(&format!("cannot restore the expiry of {}: {failure}", self.plan.path));
        }
    }

    /// After an exchange, the hidden directory has the old entries.
    async fn remove_old(&self) {
        let (Staging { hidden, hidden_path, steps, .. }, parent) = (self, self.plan.parent.ino);
        let removed = if self.existing != Existing::Refuse {
            remove_entry(&steps.client, parent, hidden).await
        } else {
            steps
                .submit(Command::RemoveDirectory { parent, name: hidden.name.clone(), expected: Some(self.ino()) })
                .await
        };
        match removed {
            Ok(()) => {}
            Err(Failure::Refused(Refusal::NotEmpty)) => (self.warn)(&format!(
                "{} was empty at the start: what others have created there since is now in {hidden_path}",
                self.plan.path
            )),
            Err(failure) => {
                (self.warn)(&format!("cannot delete what was replaced: {failure}; delete it with {}", self.removal()))
            }
        }
    }

    /// After the removal of the hidden directory, which has changed the time of the one that contained it.
    async fn set_time(&self, mtime: Option<TimeChange>) {
        let changes = AttributeChanges { mtime, ..AttributeChanges::default() };
        let _ = self.steps.set_attributes(self.plan.parent.ino, changes).await;
    }

    fn refused(&self, error: Error) -> Unpublished {
        Unpublished { error, is_unknown: false }
    }

    /// Remove the hidden directory, unless `interrupted` comes first, and say what became of the path.
    async fn abandon(
        &self,
        Unpublished { error, is_unknown }: Unpublished,
        interrupted: impl Future<Output = ()>,
    ) -> Error {
        let (path, hidden_path) = (&self.plan.path, &self.hidden_path);
        if is_unknown {
            let advice = match self.existing {
                Existing::Replace => "Repeating this restore is safe",
                // --replace would delete files that this restore was told to keep.
                Existing::Refuse | Existing::Keep => "If files are still missing, repeat this restore",
            };
            return error.and(&format!(
                "{path} has either the old or the restored files, and {hidden_path} may have the others. {advice}. When \
                 {path} is complete, delete any remainder with {}",
                self.removal()
            ));
        }
        let is_slow = async {
            tokio::time::sleep(SILENT_TIME).await;
            (self.warn)("deleting the unfinished copy; Ctrl-C leaves it");
            std::future::pending().await
        };
        let is_removed = tokio::select! {
            removed = self.remove_hidden() => removed.is_ok(),
            () = is_slow => false,
            () = interrupted => false,
        };
        let error = error.and(&format!("{path} was not changed"));
        if is_removed { error } else { error.and(&format!("delete the unfinished copy with {}", self.removal())) }
    }

    /// The command that deletes the hidden directory.
    fn removal(&self) -> String {
        format!("`keelfs rm --recursive {}`", bash_word(&self.hidden_path.as_bytes().escape_ascii().to_string()))
    }

    async fn remove_hidden(&self) -> Result<(), Failure> {
        let (client, parent) = (&self.steps.client, &self.plan.parent);
        let now = client.ask(ask::attributes(parent.ino)).await?;
        remove_entry(client, parent.ino, &self.hidden).await?;
        // Others may have changed the directory since the hidden one was created there.
        if now.version == self.hidden.attributes.version {
            self.set_time(Some(TimeChange::To(parent.mtime))).await;
        }
        Ok(())
    }
}

/// A path with escapes as in `\xff`, for a command that the user will copy.
pub fn bash_word(escaped: &str) -> String {
    let is_plain = escaped.chars().all(|sign| sign.is_ascii_alphanumeric() || "/.-_".contains(sign));
    if is_plain { escaped.into() } else { format!("$'{escaped}'") }
}

async fn metadata(client: &Client, found: &Attributes) -> Result<SavedAttributes, Failure> {
    let xattrs = match client.ask(ask::details(found.ino)).await {
        Ok(details) => details.xattrs,
        // Such a node cannot exchange directories either.
        Err(Failure::Refused(Refusal::Unsupported)) => Vec::new(),
        Err(failure) => return Err(failure),
    };
    let (mode, uid, gid) = (Some(found.mode), Some(found.uid), Some(found.gid));
    Ok(SavedAttributes { changes: AttributeChanges { mode, uid, gid, ..AttributeChanges::default() }, xattrs })
}

/// Check that all nodes know the exchange, before anything is uploaded.
async fn check_exchange(
    steps: &StepSender,
    Plan { path, placement, parent, .. }: &Plan,
    free: &Name,
) -> Result<(), Error> {
    let command = Command::ExchangeEntries { directory: parent.ino, name: free.clone(), inner: parent.ino };
    if matches!(placement, Placement::Exchange { .. })
        && steps.submit(command).await == Err(Refusal::Unsupported.into())
    {
        Err(Error::other(format!(
            "cannot restore {path}: this directory exists, and some nodes run a release before 0.2.0 that cannot exchange \
             directories; upgrade all nodes, or name a new directory"
        )))
    } else {
        Ok(())
    }
}
