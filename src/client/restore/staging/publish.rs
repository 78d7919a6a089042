//! Publishes a restored tree by a [rename, an exchange or a merge](super).

use super::hidden::Staging;
use super::plan::{Placement, TargetQuota, read_attributes};
use crate::restore::steps::copy_records;
use crate::restore::upload::{Top, above_quota, too_many_names};
use crate::{Error, ErrorKind};
use keelfs_fs::*;
use keelfs_proxy::Failure;

pub(super) enum FailedRestore {
    TargetUnchanged(Error),
    /// The publishing command got no reply, so the tree may have become visible after all.
    OutcomeUnknown(Error),
}

impl Staging {
    pub(super) async fn publish(&self, top: &Top) -> Result<(), FailedRestore> {
        let published = match &self.plan.placement {
            Placement::Rename(to) => self.rename(to, top.quota).await,
            Placement::Exchange { .. } if self.only_adds() => self.add_missing_names().await,
            Placement::Exchange { quota: TargetQuota::Kept, .. } => self.replace_entries(None).await,
            Placement::Exchange { quota: TargetQuota::Replaced, .. } => self.replace_entries(Some(top.quota)).await,
        };
        published.map_err(|failure| match failure {
            Failure::Unknown => FailedRestore::OutcomeUnknown(self.explain(&failure)),
            _ => FailedRestore::TargetUnchanged(self.explain(&failure)),
        })
    }

    fn explain(&self, failure: &Failure) -> Error {
        let path = &self.plan.path;
        let why = match failure {
            Failure::Refused(Refusal::Raced | Refusal::TOO_MUCH_WORK | Refusal::Unsupported)
                if self.plan.partial_copy_of.is_some() =>
            {
                Error::new(ErrorKind::Changed, "it needs a whole copy")
            }
            Failure::Refused(Refusal::TOO_MUCH_WORK) if self.only_adds() => Error::other(
                "too much is missing for one step; restore its subdirectories one by one, or all of it into a new \
                 directory, without --missing",
            ),
            Failure::Refused(Refusal::TOO_MUCH_WORK) => too_many_names(),
            // When names are only added, the quotas of the target and below it apply too, and not only those above it.
            Failure::Refused(Refusal::QuotaExceeded) if self.only_adds() => {
                Error::new(ErrorKind::QuotaExceeded, "the missing files would exceed a quota (see `keelfs quota`)")
            }
            Failure::Refused(Refusal::QuotaExceeded) => above_quota(),
            _ => return Error::call("restore", path, failure),
        };
        why.during("restore", path)
    }

    async fn rename(&self, to: &Name, quota: Quota) -> Result<(), Failure> {
        let directory = self.plan.parent.ino;
        let name = self.hidden.name.clone();
        let inner = self.ino();
        if quota.is_limited() {
            self.steps.submit(Command::SetQuota { ino: inner, quota }).await?;
        }

        self.steps.submit(Command::Restore(RestoreStep::Rename { directory, name, inner, to: to.clone() })).await
    }

    /// If the merge is refused, no exchange may follow, because it would remove the existing names.
    async fn add_missing_names(&self) -> Result<(), Failure> {
        self.merge(None).await
    }

    /// Without a `new_quota`, the target keeps its own.
    async fn replace_entries(&self, new_quota: Option<Quota>) -> Result<(), Failure> {
        self.preserve_nightly_records().await?;
        // No exchange may follow, because it would remove what the copy lacks.
        if let Some(source) = self.plan.partial_copy_of {
            return self.merge_partial(source, new_quota).await;
        }
        // A merge keeps the inodes of unchanged files, but an empty target has none.
        if self.plan.old_names.is_empty() {
            return self.exchange(new_quota).await;
        }

        let merged = self.merge(new_quota).await;
        if merged != Err(Failure::Refused(Refusal::TOO_MUCH_WORK)) {
            return merged;
        }
        (self.warn)(&format!(
            "replacing all directories and files below {}, also unchanged ones, because it is too large to compare in one \
             step; afterwards, restart the containers and programs that use them",
            self.plan.path
        ));
        self.exchange(new_quota).await
    }

    /// The root's records of the nightly backup must survive the restore, but the target will get the attributes of the
    /// hidden directory.
    async fn preserve_nightly_records(&self) -> Result<(), Failure> {
        let target_now = read_attributes(&self.steps.client, &self.plan.parent).await?;
        copy_records(&self.steps.client, target_now.xattrs, self.ino()).await
    }

    async fn exchange(&self, new_quota: Option<Quota>) -> Result<(), Failure> {
        let inner = self.ino();
        let directory = self.plan.parent.ino;
        let name = self.hidden.name.clone();
        self.steps.submit(Command::Restore(RestoreStep::Exchange { directory, name, inner, quota: new_quota })).await
    }

    async fn merge_partial(&self, source: Ino, quota: Option<Quota>) -> Result<(), Failure> {
        let inner = self.ino();
        let directory = self.plan.parent.ino;
        let name = self.hidden.name.clone();
        self.steps.submit(Command::Restore(RestoreStep::MergePartial { directory, name, inner, quota, source })).await
    }

    async fn merge(&self, new_quota: Option<Quota>) -> Result<(), Failure> {
        let merge = RestoreStep::Merge {
            directory: self.plan.parent.ino,
            name: self.hidden.name.clone(),
            inner: self.ino(),
            quota: new_quota,
            only_adds: self.only_adds(),
        };
        self.steps.submit(Command::Restore(merge)).await
    }
}
