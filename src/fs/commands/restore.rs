//! Executes each [`RestoreStep`]. Only root may send them.
//!
//! While the new tree is built, it needs space beside the tree that it replaces. A saved tree may also hold what new
//! writes could not create, such as more data than a quota that was lowered since. So only the last step checks the
//! quotas, and it counts as if the old tree were deleted already.

use super::contents::checked_end;
use super::names::{RequestedMode, inode_kind};
use super::quotas::RestoredQuota;
use super::ranges::{FilePosition, QuotaCheck};
use super::rename::SeenInodes;
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{AttributeChanges, Ino, Location, Name, NewNode, Outcome, Refusal, RenameMode, Reply, RestoreStep};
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
                // A saved file may have more names than the lower limit under quotas allows.
                self.check_link(*ino, *parent, name, LINKS_MAX)?;
                self.add_link(entry, *ino, *parent, name)
            }
            RestoreStep::Copy { from, to, offset } => self.copy_restored(entry, *from, *to, *offset),
            RestoreStep::Rename { directory, name, inner, to } => {
                self.rename_restored(entry, *directory, name, *inner, to, RenameMode::NoReplace)
            }
            RestoreStep::Replace { directory, name, inner, to } => {
                self.rename_restored(entry, *directory, name, *inner, to, RenameMode::Replace)
            }
            RestoreStep::Exchange { directory, name, inner, quota } => {
                self.exchange_restored(entry, *directory, name, *inner, RestoredQuota::from_step(*quota))
            }
            RestoreStep::Merge { directory, name, inner, quota, only_adds } => {
                let plan = self.plan_merge(*directory, name, *inner, *only_adds)?;
                self.merge(entry, &plan, RestoredQuota::from_step(*quota))
            }
            RestoreStep::MergePartial { directory, name, inner, quota, source } => {
                let plan = self.plan_partial_merge(*directory, name, *inner, *source)?;
                self.merge(entry, &plan, RestoredQuota::from_step(*quota))
            }
            RestoreStep::Inherit { ino } => self.inherit_restored(entry, *ino),
        }
    }

    fn inherit_restored(&mut self, entry: &Entry, top: Ino) -> Outcome {
        let parent = self.derived.parent(top).ok_or(Refusal::NoSuchInode)?;
        // `top` may be a folder itself, if it stands in for a live one.
        for (mut restored, directory) in [(vec![top], parent), (self.inodes_below(top), top)] {
            let Some(ttl_ns) = self.folder_ttl_ns(directory).inside() else { continue };
            restored.retain(|ino| self.inode(*ino).is_ok_and(|inode| inode.deadline().is_none()));
            self.give_folder_deadlines(entry, restored, ttl_ns);
        }
        Ok(Reply::Done)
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
        // The client sets the deadlines when the tree is complete.
        self.end_folder_deadline(ino);
        self.put_data(entry, ino, 0, length);
        self.set_attributes(entry, ino, changes)
    }

    fn copy_restored(&mut self, entry: &Entry, from: Ino, to: Ino, offset: u64) -> Outcome {
        // The file has its saved mtime already, which the copy must not change.
        let mtime = self.file(to)?.mtime;
        let source = FilePosition { ino: from, offset };
        let target = FilePosition { ino: to, offset };
        let up_to_the_end = u64::MAX;
        let copied = self.copy_range(entry, source, target, up_to_the_end, QuotaCheck::Skip)?;
        self.update_inode(to, |inode| inode.mtime = mtime);
        Ok(copied)
    }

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
        // With `NoReplace`, an inode at the name `to` frees no space: it makes the rename below fail.
        let replaced = self.dentry(directory, to).filter(|_| mode == RenameMode::Replace);
        let old = replaced.map_or(Total::ZERO, |dentry| self.weight(dentry.ino));
        // The hidden name becomes the final name, so no name is left to delete.
        let deleted_later = Total::ZERO;
        self.check_final_quotas(directory, self.weight(inner), old, deleted_later)?;

        let location = |name: &Name| Location { parent: directory, name: name.clone() };
        self.rename(entry, &location(name), &location(to), mode, SeenInodes::UNCHECKED)
    }

    fn exchange_restored(
        &mut self,
        entry: &Entry,
        outer: Ino,
        name: &Name,
        inner: Ino,
        quota: RestoredQuota,
    ) -> Outcome {
        // A restore may exchange more names than the command `ExchangeEntries` may.
        self.check_exchange(outer, name, inner, RESTORED_BYTES_MAX)?;

        let lowest_checked = match quota {
            RestoredQuota::KeepOld => Some(outer),
            // The tree may have exceeded its quota when it was saved, which must not fail the restore.
            RestoredQuota::Replace(_) => self.derived.parent(outer),
        };
        if let Some(lowest) = lowest_checked {
            let new = self.derived.total(inner);
            let old = self.total_beside(outer, inner);
            // The client deletes the hidden directory afterwards, so its name does not count.
            let hidden_name = Total::file(0);
            self.check_final_quotas(lowest, new, old, hidden_name)?;
        }

        self.swap_entries(entry, outer, name, inner);
        self.restore_quota(outer, quota);
        Ok(Reply::Done)
    }

    /// Check that the quotas at and above `lowest` allow the tree `new` in place of the tree `old`. Their totals
    /// already contain `new`, and `deleted_later`, which belongs to neither tree.
    fn check_final_quotas(&self, lowest: Ino, new: Total, old: Total, deleted_later: Total) -> Result<(), Refusal> {
        for directory in self.derived.upwards(lowest) {
            let before_restore = self.derived.total(directory).minus(new).minus(deleted_later);
            if !self.quota_allows_with_usage(directory, before_restore, new, old) {
                return Err(Refusal::QuotaExceeded);
            }
        }
        Ok(())
    }

    /// Whether each quota at or above this directory is used at most twice over, which leaves space for an old tree and
    /// a new one.
    pub(crate) fn is_within_twice_the_quotas(&self, directory: Ino) -> bool {
        let holds = |limit: Option<u64>, used| limit.is_none_or(|limit| used <= limit.saturating_mul(2));
        self.derived.upwards(directory).all(|above| {
            let quota = self.quotas.get(&above).copied().unwrap_or_default();
            let used = self.derived.total(above);
            holds(quota.bytes, used.bytes) && holds(quota.files, used.files)
        })
    }
}
