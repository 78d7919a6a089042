//! The steps of a restore: it builds a tree below a hidden directory, and then makes the tree visible.
//! `interface/restore.rs` explains the steps, and their fields `directory`, `name` and `inner`.
//!
//! A tree may hold what the rules for new writes refuse: more than a quota that was lowered, or a file with more names
//! than quotas allow. And the new tree needs its space beside the one that it replaces. So quotas refuse none of the
//! steps that build the tree. They can refuse the step that makes the tree visible, by its result.

use super::contents::checked_end;
use super::names::{RequestedMode, inode_kind};
use super::ranges::{FilePosition, QuotaCheck};
use super::rename::SeenInodes;
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{AttributeChanges, Ino, Location, Name, NewNode, Outcome, Quota, Refusal, RenameMode, Reply, RestoreStep};
use keelfs_base::limits::{LINKS_MAX, RESTORED_BYTES_MAX};

impl State {
    pub(crate) fn restore(&mut self, entry: &Entry, step: &RestoreStep) -> Outcome {
        if entry.credentials.uid != 0 {
            return Err(Refusal::NotPermitted);
        }
        match step {
            RestoreStep::Make { parent, name, node, changes, length } => {
                self.restore_inode(entry, *parent, name, node, changes, *length)
            }
            RestoreStep::Write { ino, offset, length } => {
                self.file(*ino)?;
                checked_end(*offset, (*length).into())?;
                self.put_data(entry, *ino, *offset, *length);
                Ok(Reply::Done)
            }
            RestoreStep::Link { ino, parent, name } => {
                self.linked_inode(*ino)?;
                self.check_link(*ino, *parent, name, LINKS_MAX)?;
                self.add_link(entry, *ino, *parent, name)
            }
            RestoreStep::Copy { from, to, offset } => {
                let mtime = self.file(*to)?.mtime;
                let source = FilePosition { ino: *from, offset: *offset };
                let target = FilePosition { ino: *to, offset: *offset };
                let copied = self.copy_range(entry, source, target, u64::MAX, QuotaCheck::Skip)?;
                self.update_inode(*to, |inode| inode.mtime = mtime);
                Ok(copied)
            }
            RestoreStep::Rename { directory, name, inner, to } => {
                self.rename_restored(entry, *directory, name, *inner, to, RenameMode::NoReplace)
            }
            RestoreStep::Replace { directory, name, inner, to } => {
                self.rename_restored(entry, *directory, name, *inner, to, RenameMode::Replace)
            }
            RestoreStep::Exchange { directory, name, inner, quota } => {
                self.exchange_restored(entry, *directory, name, *inner, *quota)
            }
            RestoreStep::Merge { directory, name, inner, quota, only_adds } => {
                let plan = self.plan_merge(*directory, name, *inner, *only_adds)?;
                self.merge(entry, &plan, *quota)
            }
        }
    }

    fn restore_inode(
        &mut self,
        entry: &Entry,
        parent: Ino,
        name: &Name,
        node: &NewNode,
        changes: &AttributeChanges,
        length: u32,
    ) -> Outcome {
        let directory = self.linked_directory(parent)?.clone();
        let kind = inode_kind(node)?;
        if self.dentry(parent, name).is_some() {
            return Err(Refusal::NameTaken);
        }
        if *node != NewNode::File && (length > 0 || changes.size.is_some()) {
            return Err(Refusal::WrongKind);
        }
        changes.check()?;

        let ino = self.create(entry, parent, &directory, name, kind, RequestedMode::NO_PERMISSIONS);
        // A restored inode has only the deadline that was saved with it.
        self.end_folder_deadline(ino);
        self.put_data(entry, ino, 0, length);
        self.set_attributes(entry, ino, changes)
    }

    /// Make the hidden inode `inner` visible, by renaming it from `name` to `to` within `directory`.
    fn rename_restored(
        &mut self,
        entry: &Entry,
        directory: Ino,
        name: &Name,
        inner: Ino,
        to: &Name,
        mode: RenameMode,
    ) -> Outcome {
        self.lookup_expected(directory, name, Some(inner))?;
        let replaced = self.dentry(directory, to).filter(|_| mode == RenameMode::Replace);
        let old = replaced.map_or(Total::ZERO, |dentry| self.weight(dentry.ino));
        self.check_final_quotas(directory, self.weight(inner), old, Total::ZERO)?;

        let location = |name: &Name| Location { parent: directory, name: name.clone() };
        self.rename(entry, &location(name), &location(to), mode, SeenInodes::UNCHECKED)
    }

    /// Make the entries of the hidden directory `inner` visible, by exchanging them with those of `outer`.
    fn exchange_restored(
        &mut self,
        entry: &Entry,
        outer: Ino,
        name: &Name,
        inner: Ino,
        quota: Option<Quota>,
    ) -> Outcome {
        self.check_exchange(outer, name, inner, RESTORED_BYTES_MAX)?;

        // If `outer` gets a new quota, only the quotas above it are checked.
        let lowest_checked = if quota.is_some() { self.derived.parent(outer) } else { Some(outer) };
        if let Some(lowest) = lowest_checked {
            let new = self.derived.total(inner);
            let old = self.total_beside(outer, inner);
            // The hidden directory is deleted afterwards, with the old entries.
            let hidden_name = Total::file(0);
            self.check_final_quotas(lowest, new, old, hidden_name)?;
        }

        self.swap_entries(entry, outer, name, inner);
        if let Some(quota) = quota {
            self.put_quota(outer, quota.is_limited().then_some(quota));
        }
        Ok(Reply::Done)
    }

    /// Check that the quotas at and above `lowest` allow the tree `new` in place of the tree `old`. Their totals
    /// contain both trees already, and also `temporary`, which is deleted after the restore.
    fn check_final_quotas(&self, lowest: Ino, new: Total, old: Total, temporary: Total) -> Result<(), Refusal> {
        for directory in self.derived.upwards(lowest) {
            let before_restore = self.derived.total(directory).minus(new).minus(temporary);
            if !self.keeps_quota(directory, before_restore, new, old) {
                return Err(Refusal::QuotaExceeded);
            }
        }
        Ok(())
    }

    /// Whether each quota at or above this directory is used by at most twice its limit. That leaves space for an old
    /// tree and a new one.
    pub(crate) fn is_within_twice_the_quotas(&self, directory: Ino) -> bool {
        let holds = |limit: Option<u64>, used| limit.is_none_or(|limit| used <= limit.saturating_mul(2));
        self.derived.upwards(directory).all(|above| {
            let quota = self.quotas.get(&above).copied().unwrap_or_default();
            let used = self.derived.total(above);
            holds(quota.bytes, used.bytes) && holds(quota.files, used.files)
        })
    }
}
