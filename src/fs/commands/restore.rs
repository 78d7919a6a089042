//! The steps of a restore: it builds a tree below a hidden directory, and then makes it visible.
//!
//! A tree may hold what the rules for new writes refuse: more than a quota that was lowered, or a file with more names
//! than quotas allow. And the new tree needs its space beside the one that it replaces. So quotas do not judge the
//! steps that build the tree. They judge the step that makes it visible, by its result.

use super::contents::checked_end;
use super::names::inode_kind;
use super::ranges::Quotas;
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
                self.restore_inode(entry, (*parent, name), node, changes, *length)
            }
            RestoreStep::Write { ino, offset, length } => {
                self.file(*ino)?;
                self.put_data(entry, *ino, (*offset, checked_end(*offset, (*length).into())?), *length);
                Ok(Reply::Done)
            }
            RestoreStep::Link { ino, parent, name } => {
                self.linked_inode(*ino)?;
                self.check_link(*ino, (*parent, name), LINKS_MAX)?;
                self.add_link(entry, *ino, (*parent, name))
            }
            RestoreStep::Copy { from, to, offset } => {
                let mtime = self.file(*to)?.mtime;
                let copied = self.copy_range(entry, (*from, *offset), (*to, *offset), u64::MAX, Quotas::OnlyCount)?;
                self.update_inode(*to, |inode| inode.mtime = mtime);
                Ok(copied)
            }
            RestoreStep::Rename { directory, name, inner, to }
            | RestoreStep::Replace { directory, name, inner, to } => {
                let replaces = matches!(step, RestoreStep::Replace { .. });
                self.lookup_expected(*directory, name, Some(*inner))?;
                let old =
                    self.dentry(*directory, to).filter(|_| replaces).map_or(Total::ZERO, |old| self.weight(old.ino));
                self.check_result(Some(*directory), self.weight(*inner), old, Total::ZERO)?;
                let location = |name: &Name| Location { parent: *directory, name: name.clone() };
                let mode = if replaces { RenameMode::Replace } else { RenameMode::NoReplace };
                self.rename(entry, &location(name), &location(to), mode, (None, None))
            }
            RestoreStep::Exchange { directory, name, inner, quota } => {
                self.restore_entries(entry, (*directory, name), *inner, *quota)
            }
            RestoreStep::Merge { directory, name, inner, quota, only_adds } => {
                let plan = self.plan_merge((*directory, name), *inner, *only_adds)?;
                self.merge(entry, &plan, *quota)
            }
        }
    }

    fn restore_inode(
        &mut self,
        entry: &Entry,
        (parent, name): (Ino, &Name),
        node: &NewNode,
        changes: &AttributeChanges,
        length: u32,
    ) -> Outcome {
        let (directory, kind) = (self.linked_directory(parent)?.clone(), inode_kind(node)?);
        if self.dentry(parent, name).is_some() {
            return Err(Refusal::NameTaken);
        }
        if *node != NewNode::File && (length > 0 || changes.size.is_some()) {
            return Err(Refusal::WrongKind);
        }
        changes.check()?;
        let ino = self.create(entry, (parent, &directory), name, kind, (0, 0));
        // A restored inode has only the deadline that was saved with it.
        self.end_folder_deadline(ino);
        self.put_data(entry, ino, (0, length.into()), length);
        self.set_attributes(entry, ino, changes)
    }

    fn restore_entries(
        &mut self,
        entry: &Entry,
        (outer, name): (Ino, &Name),
        inner: Ino,
        quota: Option<Quota>,
    ) -> Outcome {
        self.check_exchange(outer, name, inner, RESTORED_BYTES_MAX)?;
        let (new, old) = (self.derived.total(inner), self.derived.total(outer).minus(self.weight(inner)));
        let lowest = if quota.is_some() { self.derived.parent(outer) } else { Some(outer) };
        // The hidden directory is deleted afterwards, with the old entries.
        self.check_result(lowest, new, old, Total::file(0))?;
        self.swap_entries(entry, outer, name, inner);
        if let Some(quota) = quota {
            self.put_quota(outer, quota.is_limited().then_some(quota));
        }
        Ok(Reply::Done)
    }

    /// Check the quotas of a directory and of those above it. Their totals contain `new`, `old` and `spare`; only `new`
    /// will stay.
    fn check_result(&self, lowest: Option<Ino>, new: Total, old: Total, spare: Total) -> Result<(), Refusal> {
        let holds = |above| self.keeps_quota(above, self.derived.total(above).minus(new).minus(spare), new, old);
        let mut directories = lowest.into_iter().flat_map(|lowest| self.derived.upwards(lowest));
        if directories.all(holds) { Ok(()) } else { Err(Refusal::QuotaExceeded) }
    }

    /// Whether no quota at or above this directory is exceeded twofold. An old tree and a new one fit below that.
    pub(crate) fn is_within_twice_the_quotas(&self, directory: Ino) -> bool {
        let holds = |limit: Option<u64>, used| limit.is_none_or(|limit| used <= limit.saturating_mul(2));
        self.derived.upwards(directory).all(|above| {
            let (quota, used) = (self.quotas.get(&above).copied().unwrap_or_default(), self.derived.total(above));
            holds(quota.bytes, used.bytes) && holds(quota.files, used.files)
        })
    }
}
