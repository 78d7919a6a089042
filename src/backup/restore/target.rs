//! Where a restored tree goes: a hidden directory first, and then its place, in one log entry.
//!
//! * A path that does not exist gets the hidden directory by a rename.
//! * A directory that exists exchanges all its entries with the hidden one, which is one of them (`fs/exchange.rs`). So it stays the
//!   same directory for mounts and programs that use it, and the root can be restored too.

use super::steps::{self, Steps};
use super::upload::{ABOVE_QUOTA, Budget, Metadata, TOO_MANY_NAMES, Top};
use crate::cli::error::{CliResult, ExitError};
use crate::cli::output::warn;
use crate::client::calls::{Tree, unexpected};
use crate::client::path::TreePath;
use crate::client::remove::remove_all;
use crate::client::write::place;
use crate::fs::*;
use crate::limits::{EXCHANGED_BYTES_MAX, EXCHANGED_NAME_BYTES, RESTORED_BYTES_MAX};
use crate::volume::Failure;
use bytes::Bytes;
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::sync::Arc;
use std::time::Duration;

/// Only root may read the tree before it is complete.
const HIDDEN_MODE: u32 = 0o700;
/// If the deletion after a failure takes longer, the user is told.
const SILENT_TIME: Duration = Duration::from_secs(1);

/// The target, before anything is changed.
pub struct Plan {
    path: TreePath,
    /// What it contains now.
    pub old_names: Vec<Name>,
    way: Way,
    /// The directory that gets the hidden one.
    parent: Attributes,
    parent_path: TreePath,
    /// What the quotas leave that will hold for the restored tree.
    space: Option<Space>,
    is_backup: bool,
}

/// How the tree becomes visible.
enum Way {
    Rename(Name),
    /// `keeps_quota`: the directory keeps its quota, instead of getting that of the archive.
    Exchange {
        old: Metadata,
        keeps_quota: bool,
    },
}

pub struct Target {
    plan: Plan,
    /// Delete the old entries.
    replace: bool,
    steps: Steps,
    hidden: DirectoryEntry,
    hidden_path: TreePath,
}

/// Why the tree has not become visible.
pub struct Unpublished {
    error: ExitError,
    /// It may have after all.
    is_unknown: bool,
}

impl Plan {
    pub async fn new(tree: &Tree, path: &TreePath, is_backup: bool, is_limited: bool) -> CliResult<Plan> {
        let failed = |failure: Failure| ExitError::call("restore", path, &failure);
        let (parent, parent_path, old_names, way) = match tree.resolve(path.as_bytes()).await {
            Ok(found) if found.kind != FileKind::Directory => {
                return Err(ExitError::failed(format!("cannot restore {path}: it exists, and is not a directory")));
            }
            Ok(found) => {
                let keeps_quota = !is_backup || (is_limited && found.ino == Ino::ROOT);
                let way = Way::Exchange { old: metadata(tree, &found).await.map_err(failed)?, keeps_quota };
                (found, path.clone(), names(tree, found.ino).await.map_err(failed)?, way)
            }
            Err(Failure::Refused(Refusal::NoSuchName)) => {
                let (parent, name) = place(path, "restore")?;
                let parent_path = TreePath::new(OsStr::from_bytes(parent)).map_err(ExitError::usage)?;
                let found = tree.resolve(parent).await;
                let found = found.map_err(|failure| ExitError::call("restore into", &parent_path, &failure))?;
                (found, parent_path, Vec::new(), Way::Rename(name))
            }
            Err(failure) => return Err(failed(failure)),
        };
        let lowest = match (&way, path.split()) {
            (Way::Exchange { keeps_quota: false, .. }, None) => None,
            (Way::Exchange { keeps_quota: false, .. }, Some((above, _))) => {
                Some(tree.resolve(above).await.map_err(failed)?.ino)
            }
            _ => Some(parent.ino),
        };
        let space = match lowest {
            Some(ino) => space(tree, ino).await,
            None => None,
        };
        Ok(Plan { path: path.clone(), old_names, way, parent, parent_path, space, is_backup })
    }
}

impl Target {
    /// Create the hidden directory.
    pub async fn create(tree: &Arc<Tree>, plan: Plan, replace: bool) -> CliResult<Target> {
        let failed = |failure: Failure| ExitError::call("restore", &plan.path, &failure);
        let name = format!(".keelfs-restore-{}", uuid::Uuid::new_v4().simple());
        let name = Name::new(name.as_bytes()).map_err(|why| ExitError::failed(why.to_string()))?;
        let make = async |steps: &Steps| {
            let changes = AttributeChanges { mode: Some(HIDDEN_MODE), ..AttributeChanges::default() };
            steps
                .make(Place { parent: plan.parent.ino, name: name.clone() }, NewNode::Directory, changes, Bytes::new())
                .await
        };
        let mut steps = Steps { tree: tree.clone(), is_known: true };
        let mut made = make(&steps).await;
        if made == Err(Refusal::Unsupported.into()) {
            steps.is_known = false;
            check_exchange(&steps, &plan, &name).await?;
            made = make(&steps).await;
        }
        let hidden = DirectoryEntry { name, cookie: 0, attributes: made.map_err(failed)? };
        steps.disinherit(hidden.attributes.ino).await.map_err(failed)?;
        let hidden_path = TreePath::of_entry(&plan.parent_path, hidden.name.as_bytes());
        Ok(Target { plan, replace, steps, hidden, hidden_path })
    }

    pub fn steps(&self) -> Steps {
        self.steps.clone()
    }

    /// The hidden directory.
    pub fn ino(&self) -> Ino {
        self.hidden.attributes.ino
    }

    /// The attributes of the target, unless an archive has others.
    pub fn top(&self) -> Metadata {
        match &self.plan.way {
            Way::Rename(_) => Metadata::of_new_directory(),
            Way::Exchange { old, .. } => old.clone(),
        }
    }

    pub fn budget(&self) -> Budget {
        let Plan { old_names, way, space, .. } = &self.plan;
        let is_new = matches!(way, Way::Rename(_));
        // A replacement may be as large as the old content, which may exceed a full quota by any amount.
        let left = |room: Option<Room>| match room {
            Some(Room { available, .. }) if old_names.is_empty() => available,
            Some(Room { limit, available: 1.. }) => limit,
            _ => u64::MAX,
        };
        let limit = if self.steps.is_known { RESTORED_BYTES_MAX } else { EXCHANGED_BYTES_MAX };
        let old: usize = old_names.iter().map(|name| name.as_bytes().len() + EXCHANGED_NAME_BYTES).sum();
        Budget {
            name_bytes: if is_new { usize::MAX } else { limit.saturating_sub(old) },
            files: left(space.and_then(|space| space.files)),
            bytes: left(space.and_then(|space| space.bytes)),
        }
    }

    /// Make the tree visible.
    pub async fn publish(&self, top: &Top) -> Result<(), Unpublished> {
        let path = &self.plan.path;
        let why = match self.try_publish(top.quota).await {
            Ok(()) => return Ok(()),
            Err(Failure::Refused(Refusal::TooManyLinks)) => TOO_MANY_NAMES,
            Err(Failure::Refused(Refusal::QuotaExceeded)) => ABOVE_QUOTA,
            Err(failure) => {
                return Err(Unpublished {
                    error: ExitError::call("restore", path, &failure),
                    is_unknown: failure == Failure::Unknown,
                });
            }
        };
        Err(self.refused(ExitError::failed(format!("cannot restore {path}: {why}"))))
    }

    async fn try_publish(&self, quota: Quota) -> Result<(), Failure> {
        let (directory, name, inner) = (self.plan.parent.ino, self.hidden.name.clone(), self.ino());
        if matches!(self.plan.way, Way::Rename(_)) && quota.is_limited() {
            self.steps.submit(Command::SetQuota { ino: inner, quota }).await?;
        }
        let command = match (&self.plan.way, self.steps.is_known) {
            (Way::Rename(to), true) => Command::Restore(RestoreStep::Rename { directory, name, inner, to: to.clone() }),
            (Way::Rename(to), false) => Command::Rename {
                from: Place { parent: directory, name },
                to: Place { parent: directory, name: to.clone() },
                mode: RenameMode::NoReplace,
                moved: Some(inner),
                replaced: None,
            },
            (Way::Exchange { keeps_quota, .. }, true) => Command::Restore(RestoreStep::Exchange {
                directory,
                name,
                inner,
                quota: (!keeps_quota).then_some(quota),
            }),
            (Way::Exchange { .. }, false) => Command::ExchangeEntries { directory, name, inner },
        };
        self.steps.submit(command).await.map(drop)
    }

    /// After the tree has become visible: delete what it has replaced, unless `interrupted` comes first.
    pub async fn finish(&self, top: &Top, interrupted: impl Future<Output = ()>) {
        let Way::Exchange { old, keeps_quota } = &self.plan.way else {
            return self.set_expiry(self.ino(), top.expiry).await;
        };
        let (ino, path) = (self.plan.parent.ino, &self.plan.path);
        let old_quota = steps::quota(&old.xattrs).unwrap_or_default();
        let text = |quota: Quota| if quota.is_limited() { syntax::quota_text(quota) } else { "none".into() };
        if old_quota != top.quota && (self.plan.is_backup || top.quota.is_limited()) {
            let set = Command::SetQuota { ino, quota: top.quota };
            let (old, new) = (text(old_quota), text(top.quota));
            match !keeps_quota && (self.steps.is_known || self.steps.submit(set).await.is_ok()) {
                true => warn(&format!("the quota of {path} was {old}, and is now that of the backup: {new}")),
                false => warn(&format!("the quota of {path} stays {old}; that in the archive is {new}")),
            }
        }
        tokio::select! {
            () = self.remove_old() => {}
            () = interrupted => warn(&format!("interrupted; delete what was replaced with `keelfs rm --recursive {}`", self.hidden_path)),
        }
        self.set_time(top.mtime).await;
        if ino != Ino::ROOT {
            self.set_expiry(ino, top.expiry.or(self.plan.is_backup.then_some(ExpiryChange::Clear))).await;
        }
    }

    async fn set_expiry(&self, ino: Ino, expiry: Option<ExpiryChange>) {
        let Some(expiry) = expiry else { return };
        if let Err(failure) = self.steps.submit(Command::SetExpiry { ino, expiry }).await {
            warn(&format!("cannot restore the expiry of {}: {failure}", self.plan.path));
        }
    }

    /// After an exchange, the hidden directory has the old entries.
    async fn remove_old(&self) {
        let (Target { hidden, hidden_path, steps, .. }, parent) = (self, self.plan.parent.ino);
        let removed = match self.replace {
            true => remove_all(&steps.tree, parent, hidden).await,
            false => steps
                .submit(Command::RemoveDirectory { parent, name: hidden.name.clone(), expected: Some(self.ino()) })
                .await
                .map(drop),
        };
        match removed {
            Ok(()) => {}
            Err(Failure::Refused(Refusal::NotEmpty)) => warn(&format!(
                "{} was empty at the start: what others have created there since is now in {hidden_path}",
                self.plan.path
            )),
            Err(failure) => warn(&format!(
                "cannot delete what was replaced: {failure}; delete it with `keelfs rm --recursive {hidden_path}`"
            )),
        }
    }

    /// After the removal of the hidden directory, which has changed the time of the one that contained it.
    async fn set_time(&self, mtime: Option<TimeChange>) {
        let changes = AttributeChanges { mtime, ..AttributeChanges::default() };
        let _ = self.steps.set_attributes(self.plan.parent.ino, changes).await;
    }

    pub fn refused(&self, error: ExitError) -> Unpublished {
        Unpublished { error, is_unknown: false }
    }

    /// Remove the hidden directory, unless `interrupted` comes first, and say what became of the path.
    pub async fn abandon(
        &self,
        Unpublished { mut error, is_unknown }: Unpublished,
        interrupted: impl Future<Output = ()>,
    ) -> ExitError {
        let (path, hidden_path) = (&self.plan.path, &self.hidden_path);
        if is_unknown {
            error.message.push_str(&format!("; if {hidden_path} exists, it has the tree that is not in {path}"));
            return error;
        }
        let is_slow = async {
            tokio::time::sleep(SILENT_TIME).await;
            warn("deleting the unfinished copy; Ctrl-C leaves it");
            std::future::pending().await
        };
        let is_removed = tokio::select! {
            removed = self.remove_hidden() => removed.is_ok(),
            () = is_slow => false,
            () = interrupted => false,
        };
        error.message.push_str(&format!("; {path} was not changed"));
        if !is_removed {
            error.message.push_str(&format!("; delete the unfinished copy with `keelfs rm --recursive {hidden_path}`"));
        }
        error
    }

    async fn remove_hidden(&self) -> Result<(), Failure> {
        let (tree, parent) = (&self.steps.tree, &self.plan.parent);
        let now = tree.attributes(parent.ino).await?;
        remove_all(tree, parent.ino, &self.hidden).await?;
        // Others may have changed the directory since the hidden one was created there.
        if now.version == self.hidden.attributes.version {
            self.set_time(Some(TimeChange::To(parent.mtime))).await;
        }
        Ok(())
    }
}

async fn names(tree: &Tree, directory: Ino) -> Result<Vec<Name>, Failure> {
    let (mut names, mut after) = (Vec::new(), 0);
    loop {
        let page = tree.entries(directory, after).await?;
        let Some(last) = page.last() else { return Ok(names) };
        after = last.cookie;
        names.extend(page.into_iter().map(|entry| entry.name));
    }
}

async fn metadata(tree: &Tree, found: &Attributes) -> Result<Metadata, Failure> {
    let xattrs = match tree.volume.query(Query::Details { ino: found.ino }, tree.deadline()).await {
        Ok(Answer::Details(details)) => details.xattrs,
        Ok(other) => return Err(unexpected(&other)),
        // Such a node cannot exchange directories either.
        Err(Failure::Refused(Refusal::Unsupported)) => Vec::new(),
        Err(failure) => return Err(failure),
    };
    let (mode, uid, gid) = (Some(found.mode), Some(found.uid), Some(found.gid));
    Ok(Metadata { changes: AttributeChanges { mode, uid, gid, ..AttributeChanges::default() }, xattrs })
}

/// Only for an early error: the last step checks the quotas in any case.
async fn space(tree: &Tree, ino: Ino) -> Option<Space> {
    match tree.volume.query(Query::Space { ino }, tree.deadline()).await {
        Ok(Answer::Space(space)) => Some(space),
        _ => None,
    }
}

/// Check that all nodes know the exchange, before anything is uploaded.
async fn check_exchange(steps: &Steps, Plan { path, way, parent, .. }: &Plan, free: &Name) -> CliResult {
    let command = Command::ExchangeEntries { directory: parent.ino, name: free.clone(), inner: parent.ino };
    match matches!(way, Way::Exchange { .. }) && steps.submit(command).await == Err(Refusal::Unsupported.into()) {
        true => Err(ExitError::failed(format!(
            "cannot restore {path}: this directory exists, and some nodes run a release before 0.2.0 that cannot exchange \
             directories; upgrade all nodes, or name a new directory"
        ))),
        false => Ok(()),
    }
}
