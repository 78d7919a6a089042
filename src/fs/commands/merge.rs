//! Makes a restored tree visible, and keeps the inodes that it has in common with the live one.
//!
//! Bind mounts, working directories, watches and open files refer to inodes. So only the [entries that
//! differ](super::merge_plan) change places. The hidden directory then has what was replaced, beside the copies that were
//! not needed, and the client deletes it. Watchers get renames into it and out of it.

use super::merge_plan::{MergePlan, Pair};
use crate::state::events::Events;
use crate::state::inode::InodeKind;
use crate::state::records::Dentry;
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{EventKind, Ino, Location, Name, Outcome, Quota, Refusal, Reply, UNCHANGED_FORMAT};

impl State {
    /// `quota`: as in [`RestoreStep::Exchange`](crate::RestoreStep::Exchange).
    pub(super) fn merge(&mut self, entry: &Entry, plan: &MergePlan, quota: Option<Quota>) -> Outcome {
        let mut merged = self.clone();
        merged.without_totals(|state| {
            plan.links.iter().for_each(|(file, at)| state.pass_link(entry, *file, at));
            plan.swaps.iter().for_each(|(pair, name)| state.swap_name(entry, *pair, name));
        });
        merged.recount_merged(self, plan);
        self.check_merged_quotas(&merged, plan, quota.is_none())?;
        if !plan.only_adds {
            for pair in &plan.changed {
                merged.swap_attributes(entry, self, *pair);
                if *pair != plan.top {
                    merged.adopt_limits(*pair);
                }
            }
        }
        if !self.derived.temporary_folders.is_empty() {
            merged.keep_outside_folders(entry, self, plan);
        }
        if let Some(quota) = quota {
            merged.put_quota(plan.top.live, quota.is_limited().then_some(quota));
        }
        // Otherwise the watchers of the whole tree would get a rescan.
        if merged.events.is_incomplete {
            merged.events = Events::default();
            merged.record(EventKind::Rescan, plan.top.live);
        }
        *self = merged;
        Ok(Reply::Done)
    }

    /// The two files are equal, so neither the directory nor any total changes.
    fn pass_link(&mut self, entry: &Entry, file: Pair, at: &Location) {
        let Some(dentry) = self.dentry(at.parent, &at.name) else { return };
        self.put_dentry(at.parent, &at.name, Dentry { ino: file.live, ..dentry });
        self.update_metadata(entry, file.live, |inode| inode.nlink = inode.nlink.saturating_add(1));
        self.update_metadata(entry, file.restored, |inode| inode.nlink = inode.nlink.saturating_sub(1));
    }

    fn swap_name(&mut self, entry: &Entry, Pair { live, restored }: Pair, name: &Name) {
        let [old, new] = [live, restored].map(|directory| self.dentry(directory, name).map(|dentry| dentry.ino));
        for (moved, from, to) in [(old, live, restored), (new, restored, live)] {
            let Some(ino) = moved else {
                self.remove_name(entry, to, name);
                continue;
            };
            match self.dentry(to, name) {
                Some(_) => self.replace_dentry(entry, to, name, ino),
                None => self.add_name(entry, to, name, ino),
            }
            // For increments of backups, as after a rename.
            self.update_metadata(entry, ino, |inode| {
                if inode.is_directory() {
                    inode.rare.update(|rare| rare.replace_if = Some(entry.index));
                }
            });
            if let Some(from) = self.site((from, name)) {
                self.record_at(EventKind::Rename { from }, (to, name), ino, None);
            }
        }
        if let Some(file) = new.filter(|ino| self.file(*ino).is_ok()) {
            self.record_at(EventKind::Close, (live, name), file, None);
        }
    }

    /// What a restored directory has lost, its live one has gained. The top contains both, so its total stays.
    fn recount_merged(&mut self, before: &State, plan: &MergePlan) {
        if !self.has_quotas() {
            return;
        }
        for pair @ Pair { live, restored } in plan.directories.iter().rev().copied() {
            let rest =
                self.entries_of(restored).fold(Total::ZERO, |sum, (_, dentry)| sum.plus(self.weight(dentry.ino)));
            let both = before.derived.total(live).plus(before.derived.total(restored));
            if let Some(totals) = &mut self.derived.totals {
                totals.set(restored, rest);
                if pair != plan.top {
                    totals.set(live, both.minus(rest));
                }
            }
        }
    }

    /// Check the quotas that stay, as if the hidden directory were deleted.
    fn check_merged_quotas(&self, merged: &State, plan: &MergePlan, top_keeps_quota: bool) -> Result<(), Refusal> {
        let holds = |directory: Ino, hidden: Option<Ino>| {
            let used = |state: &State| {
                state.derived.total(directory).minus(hidden.map_or(Total::ZERO, |ino| state.weight(ino)))
            };
            self.keeps_quota(directory, used(self), used(merged), used(self))
        };
        let mut above = self.derived.upwards(plan.top.live).skip(usize::from(!top_keeps_quota));
        let mut below = plan.directories.iter().skip(1).filter(|_| plan.only_adds);
        let all_hold = above.all(|ino| holds(ino, Some(plan.top.restored))) && below.all(|pair| holds(pair.live, None));
        if all_hold { Ok(()) } else { Err(Refusal::QuotaExceeded) }
    }

    /// The replaced entries keep the protection of their old directory until they are deleted.
    fn swap_attributes(&mut self, entry: &Entry, before: &State, Pair { live, restored }: Pair) {
        self.exchange_xattrs(live, restored);
        for (ino, other) in [(live, restored), (restored, live)] {
            let Ok(other) = before.inode(other) else { continue };
            self.update_metadata(entry, ino, |inode| {
                (inode.mode, inode.uid, inode.gid) = (other.mode, other.uid, other.gid);
                (inode.atime, inode.mtime) = (other.atime, other.mtime);
                inode.xattr_bytes = other.xattr_bytes;
                if let InodeKind::Directory { default_ttl_ns, .. } = &mut inode.kind
                    && let InodeKind::Directory { default_ttl_ns: new, .. } = other.kind
                {
                    *default_ttl_ns = new;
                }
            });
        }
        self.record(EventKind::Attributes, live);
    }

    /// End the deadlines of all that the merge has taken out of a folder for temporary files.
    fn keep_outside_folders(&mut self, entry: &Entry, before: &State, plan: &MergePlan) {
        for directory in plan.changed.iter().flat_map(|pair| [pair.live, pair.restored]) {
            if !self.is_in_one_folder(directory) {
                self.end_folder_deadline(directory);
            }
            // The files below have the deadlines that were saved, which may be those of a folder further up.
            let is_in_folder = self.format >= UNCHANGED_FORMAT && self.folder_of(directory).is_some();
            if before.is_folder(directory) && !self.is_folder(directory) && !is_in_folder {
                self.end_folder_deadlines_below(entry, directory);
            }
        }
        for (pair, name) in &plan.swaps {
            for directory in [pair.live, pair.restored] {
                if let Some(moved) = self.dentry(directory, name).filter(|_| self.folder_of(directory).is_none()) {
                    self.end_folder_deadlines_in_tree(entry, moved.ino);
                }
            }
        }
    }

    /// Give the live directory the quota and the lifetime of the restored one.
    fn adopt_limits(&mut self, Pair { live, restored }: Pair) {
        self.put_quota(live, self.quotas.get(&restored).copied());
        let Ok(new) = self.inode(restored).map(|inode| inode.rare.get()) else { return };
        self.update_inode(live, |inode| {
            inode.rare.update(|rare| (rare.deadline, rare.ephemeral) = (new.deadline, new.ephemeral));
        });
    }
}
