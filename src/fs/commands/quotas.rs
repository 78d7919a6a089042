//! Quotas, which limit the [`Total`] of a directory. If several directories above a file have quotas, each of them
//! holds.
//!
//! A total may exceed its quota already, as after the quota was lowered. Only a command that makes the total grow is
//! refused.
//!
//! A file counts once for each of its names, with all its bytes of data. Holes do not count, nor do files without a
//! name. If a file counted only at its first name, a user could link it into a full directory and then delete the first
//! name, and so exceed that directory's quota.
//!
//! Cost: a write to a file updates the totals above each of its names. So while there are quotas, a file gets at most
//! [`LINKS_WITH_QUOTAS_MAX`] names.

use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{Ino, Outcome, Quota, Refusal, RenameMode, Reply};
use keelfs_base::limits::{LINKS_MAX, LINKS_WITH_QUOTAS_MAX};
use std::collections::BTreeMap;

/// What a command adds to a directory, at any depth, and what it removes from there.
#[derive(Clone, Copy, Debug)]
pub(crate) struct TotalChange {
    pub(crate) directory: Ino,
    pub(super) added: Total,
    pub(crate) removed: Total,
}

/// What the last step of a restore does to the quota of the restored directory.
#[derive(Clone, Copy)]
pub(super) enum RestoredQuota {
    KeepOld,
    /// Set the quota that was saved with the tree. If that has no limit, the directory loses its quota.
    Replace(Quota),
}

impl RestoredQuota {
    pub(super) fn from_step(quota: Option<Quota>) -> RestoredQuota {
        quota.map_or(RestoredQuota::KeepOld, RestoredQuota::Replace)
    }
}

impl State {
    pub(super) fn set_quota(&mut self, entry: &Entry, ino: Ino, quota: Quota) -> Outcome {
        self.linked_directory(ino)?;
        if entry.credentials.uid != 0 {
            return Err(Refusal::NotPermitted);
        }
        self.put_quota(ino, quota.is_limited().then_some(quota));
        self.update_metadata(entry, ino, |_| {});
        Ok(Reply::Done)
    }

    pub(super) fn restore_quota(&mut self, directory: Ino, quota: RestoredQuota) {
        if let RestoredQuota::Replace(quota) = quota {
            self.put_quota(directory, quota.is_limited().then_some(quota));
        }
    }

    /// Fails if the changes together would exceed a quota.
    pub(super) fn check_quotas(&self, changes: &[TotalChange]) -> Result<(), Refusal> {
        if !self.has_quotas() {
            return Ok(());
        }
        let mut by_quota = BTreeMap::<Ino, TotalChange>::new();
        for change in changes {
            for directory in self.derived.upwards(change.directory).filter(|above| self.quotas.contains(above)) {
                let none = TotalChange { directory, added: Total::ZERO, removed: Total::ZERO };
                let sum = by_quota.entry(directory).or_insert(none);
                sum.added = sum.added.plus(change.added);
                sum.removed = sum.removed.plus(change.removed);
            }
        }
        let all_hold = by_quota.values().all(|sum| self.quota_allows(sum.directory, sum.added, sum.removed));
        if all_hold { Ok(()) } else { Err(Refusal::QuotaExceeded) }
    }

    /// Whether the directory's own quota allows this change below the directory.
    pub(super) fn quota_allows(&self, directory: Ino, added: Total, removed: Total) -> bool {
        self.quota_allows_with_usage(directory, self.derived.total(directory), added, removed)
    }

    /// As [`State::quota_allows`], with `used` as the total before the change. A restore needs that, because the stored
    /// totals already contain the restored tree.
    pub(super) fn quota_allows_with_usage(&self, directory: Ino, used: Total, added: Total, removed: Total) -> bool {
        let Some(quota) = self.quotas.get(&directory) else { return true };
        let taken = used.plus(self.reserved(directory));
        fits(quota.bytes, taken.bytes, added.bytes, removed.bytes)
            && fits(quota.files, taken.files, added.files, removed.files)
    }

    /// `added` is the name with its data.
    pub(super) fn check_quotas_for_name(&self, directory: Ino, added: Total) -> Result<(), Refusal> {
        self.check_quotas(&[TotalChange { directory, added, removed: Total::ZERO }])
    }

    /// Check that quotas allow `added` bytes of data in a file, in place of `removed` bytes.
    pub(super) fn check_quotas_for_data(&self, ino: Ino, added: u64, removed: u64) -> Result<(), Refusal> {
        if !self.has_quotas() || added <= removed {
            return Ok(());
        }
        for (directory, names) in self.derived.directories_above(ino) {
            let total = |bytes| Total { files: 0, bytes }.times(names);
            if !self.quota_allows(directory, total(added), total(removed)) {
                return Err(Refusal::QuotaExceeded);
            }
        }
        Ok(())
    }

    /// `from` and `to` are the directories, and `replaced` is the inode at the new name.
    pub(super) fn check_quotas_for_rename(
        &self,
        mode: RenameMode,
        from: Ino,
        to: Ino,
        moved: Ino,
        replaced: Option<Ino>,
    ) -> Result<(), Refusal> {
        if !self.has_quotas() {
            return Ok(());
        }
        let moved_total = self.weight(moved);
        let replaced_total = replaced.map_or(Total::ZERO, |ino| self.weight(ino));
        let left_behind = match mode {
            RenameMode::Exchange => replaced_total,
            RenameMode::Whiteout => Total::file(0),
            RenameMode::Replace | RenameMode::NoReplace => Total::ZERO,
        };
        self.check_quotas(&[
            TotalChange { directory: from, added: left_behind, removed: moved_total },
            TotalChange { directory: to, added: moved_total, removed: replaced_total },
        ])
    }

    pub(super) fn links_max(&self) -> u32 {
        if self.has_quotas() { LINKS_WITH_QUOTAS_MAX } else { LINKS_MAX }
    }

    pub(super) fn has_quotas(&self) -> bool {
        self.quotas.len() > 0
    }
}

/// A change that adds no more than it removes always fits.
fn fits(limit: Option<u64>, used: u64, added: u64, removed: u64) -> bool {
    match (limit, added.checked_sub(removed)) {
        (Some(limit), Some(more)) if more > 0 => used.saturating_add(more) <= limit,
        _ => true,
    }
}
