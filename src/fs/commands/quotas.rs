//! Quotas: how much may be below a directory.
//!
//! A command that would exceed a quota is refused, on all mounts alike. What already exceeds a quota stays: then
//! deleting, shrinking and overwriting still work, and only what grows is refused. With quotas on several directories
//! above a file, each of them holds.
//!
//! What counts: each name below the directory, and at each name of a file its bytes of data. Holes do not count, nor do
//! files without a name. One file with names in two directories counts in both, because either name may remain when the
//! other is deleted. If it counted only once, users could get around a quota by adding a name first and deleting the
//! other one later.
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

impl State {
    /// `user.keelfs.quota`
    pub(super) fn set_quota(&mut self, entry: &Entry, ino: Ino, quota: Quota) -> Outcome {
        self.linked_directory(ino)?;
        if entry.credentials.uid != 0 {
            return Err(Refusal::NotPermitted);
        }
        self.put_quota(ino, quota.is_limited().then_some(quota));
        self.update_metadata(entry, ino, |_| {});
        Ok(Reply::Done)
    }

    /// Fails if the changes together would exceed a quota.
    pub(super) fn check_quotas(&self, changes: &[TotalChange]) -> Result<(), Refusal> {
        if !self.has_quotas() {
            return Ok(());
        }
        let mut limited = BTreeMap::<Ino, (Total, Total)>::new();
        for change in changes {
            for directory in self.derived.upwards(change.directory).filter(|above| self.quotas.contains(above)) {
                let (added, removed) = limited.entry(directory).or_default();
                (*added, *removed) = (added.plus(change.added), removed.plus(change.removed));
            }
        }
        let holds = limited.into_iter().all(|(directory, (added, removed))| self.allows(directory, added, removed));
        if holds { Ok(()) } else { Err(Refusal::QuotaExceeded) }
    }

    /// Whether this change below a directory keeps the directory's own quota.
    pub(super) fn allows(&self, directory: Ino, added: Total, removed: Total) -> bool {
        self.keeps_quota(directory, self.derived.total(directory), added, removed)
    }

    /// The same for a directory that held `used` before the change.
    pub(super) fn keeps_quota(&self, directory: Ino, used: Total, added: Total, removed: Total) -> bool {
        self.quotas.get(&directory).is_none_or(|quota| {
            let used = used.plus(self.reserved(directory));
            fits(quota.bytes, used.bytes, added.bytes, removed.bytes)
                && fits(quota.files, used.files, added.files, removed.files)
        })
    }

    /// Check a new name in a directory.
    pub(super) fn check_new_name(&self, directory: Ino, added: Total) -> Result<(), Refusal> {
        self.check_quotas(&[TotalChange { directory, added, removed: Total::ZERO }])
    }

    /// Check a change of the data of a file: so many bytes take the place of so many others.
    pub(super) fn check_data(&self, ino: Ino, added: u64, removed: u64) -> Result<(), Refusal> {
        if !self.has_quotas() || added <= removed {
            return Ok(());
        }
        let holds = |(directory, names)| {
            let total = |bytes| Total { files: 0, bytes }.times(names);
            self.allows(directory, total(added), total(removed))
        };
        if self.derived.directories_above(ino).into_iter().all(holds) { Ok(()) } else { Err(Refusal::QuotaExceeded) }
    }

    /// Check a rename: which inode moves from and to which directory, and which one is at the new name.
    pub(super) fn check_move(
        &self,
        mode: RenameMode,
        (from, moved): (Ino, Ino),
        (to, replaced): (Ino, Option<Ino>),
    ) -> Result<(), Refusal> {
        if !self.has_quotas() {
            return Ok(());
        }
        let (moved, replaced) = (self.weight(moved), replaced.map_or(Total::ZERO, |ino| self.weight(ino)));
        let left_behind = match mode {
            RenameMode::Exchange => replaced,
            RenameMode::Whiteout => Total::file(0),
            RenameMode::Replace | RenameMode::NoReplace => Total::ZERO,
        };
        self.check_quotas(&[
            TotalChange { directory: from, added: left_behind, removed: moved },
            TotalChange { directory: to, added: moved, removed: replaced },
        ])
    }

    /// How many names a file may get.
    pub(super) fn links_max(&self) -> u32 {
        if self.has_quotas() { LINKS_WITH_QUOTAS_MAX } else { LINKS_MAX }
    }

    pub(super) fn has_quotas(&self) -> bool {
        self.quotas.len() > 0
    }
}

/// Whether a change keeps a limit. One that does not add anything always does.
fn fits(limit: Option<u64>, used: u64, added: u64, removed: u64) -> bool {
    match (limit, added.checked_sub(removed)) {
        (Some(limit), Some(more)) if more > 0 => used.saturating_add(more) <= limit,
        _ => true,
    }
}
