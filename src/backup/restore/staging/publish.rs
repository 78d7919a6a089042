//! *Publishes* a restored tree. So that programs never see a part of it, the tree was [built in a hidden
//! directory](super). Now one command makes it visible at the *target*, the path that is restored.
//!
//! * If the target does not exist, the hidden directory is *renamed* to it.
//! * Otherwise the hidden directory is inside the target. A *merge* swaps only those entries of the two that differ, at
//!   any depth. If the target is empty, or the nodes refuse the merge, an *exchange* swaps all entries.
//! * A restore with `--missing` *only adds* the names that an existing target lacks. That is always a merge.
//!
//! These commands are [`RestoreStep`]s. They identify the hidden directory by its parent `directory`, its `name` there,
//! and its inode `inner`. If some nodes run a release without restore steps, ordinary commands rename or exchange.
//!
//! If the command gets no reply, it is unknown whether the target has changed.

use super::hidden::Staging;
use super::plan::{Placement, read_attributes};
use crate::backup::nightly::record;
use crate::backup::restore::upload::{ABOVE_QUOTA, TOO_MANY_NAMES, Top};
use crate::client::{Error, ErrorKind};
use crate::fs::*;
use crate::proxy::Failure;

/// Why the tree has not become visible.
pub(super) struct Unpublished {
    pub(super) error: Error,
    /// The publishing command got no reply, so the tree may have become visible after all.
    pub(super) is_unknown: bool,
}

impl Unpublished {
    /// The tree is certainly not visible.
    pub(super) fn certainly(error: Error) -> Unpublished {
        Unpublished { error, is_unknown: false }
    }
}

/// What [`Staging::try_merge`] has achieved.
enum MergeOutcome {
    Published,
    /// The target is empty and so has no files to keep, or the nodes refuse the merge as too large or as unknown.
    NeedsExchange,
}

impl Staging {
    /// Make the tree visible, and explain a refusal to the user.
    pub(super) async fn publish(&self, top: &Top) -> Result<(), Unpublished> {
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

    /// Give the hidden directory the saved `quota`, and then the target's name, `to`.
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
            let target_now = read_attributes(&self.steps.client, &self.plan.parent).await?;
            record::copy(&self.steps.client, target_now.xattrs, inner).await?;
        }
        match self.try_merge(new_quota).await? {
            MergeOutcome::Published => Ok(()),
            MergeOutcome::NeedsExchange => self.exchange(new_quota).await,
        }
    }

    async fn exchange(&self, new_quota: Option<Quota>) -> Result<(), Failure> {
        let inner = self.ino();
        let directory = self.plan.parent.ino;
        let name = self.hidden.name.clone();
        let command = if self.steps.has_restore_steps {
            Command::Restore(RestoreStep::Exchange { directory, name, inner, quota: new_quota })
        } else {
            Command::ExchangeEntries { directory, name, inner }
        };
        self.steps.submit(command).await
    }

    /// Try to publish the tree with a merge, which keeps the inodes of unchanged files.
    ///
    /// If only missing names are restored, no exchange may follow, because it would remove the existing names.
    /// The target then also keeps its quota.
    async fn try_merge(&self, new_quota: Option<Quota>) -> Result<MergeOutcome, Failure> {
        let only_adds = self.only_adds();
        if self.plan.old_names.is_empty() && !only_adds {
            return Ok(MergeOutcome::NeedsExchange);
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
            merged => return merged.map(|()| MergeOutcome::Published),
        };
        (self.warn)(&format!(
            "replacing all directories and files below {}, also unchanged ones, because {why}; afterwards, restart the \
             containers and programs that use them",
            self.plan.path
        ));
        Ok(MergeOutcome::NeedsExchange)
    }
}
