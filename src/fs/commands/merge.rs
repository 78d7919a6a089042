//! A *merge* is the last step of a restore. It makes the restored tree visible, but keeps each live inode that equals
//! its restored copy.
//!
//! The client has built the restored tree in a hidden directory inside the directory that it restores, the *top*.
//! Swapping the two trees as a whole would be simpler. But bind mounts, working directories, watches and open files
//! refer to inodes, and would not notice a new inode at the same path. So only the entries that differ change places,
//! as a [`MergePlan`] says.
//!
//! Afterwards the hidden directory has what was replaced, beside the copies that were not needed, and the client
//! deletes it. Watchers get renames into the hidden directory and out of it.

use super::merge_plan::{MergePlan, Pair};
use super::quotas::RestoredQuota;
use crate::state::events::Events;
use crate::state::inode::InodeKind;
use crate::state::records::Dentry;
use crate::state::totals::Total;
use crate::state::{Entry, State};
use crate::{EventKind, Ino, Location, Name, Outcome, Refusal, Reply};

impl State {
    pub(super) fn merge(&mut self, entry: &Entry, plan: &MergePlan, top_quota: RestoredQuota) -> Outcome {
        // Quotas may refuse the result, so all changes are made in a clone.
        let before = &*self;
        let mut merged = before.clone();
        merged.without_totals(|state| state.move_merged_names(entry, plan));
        merged.recount_merged(before, plan);
        before.check_merged_quotas(&merged, plan, top_quota)?;

        if !plan.only_adds {
            merged.restore_directory_attributes(entry, before, plan);
        }
        if before.has_folders() {
            merged.end_deadlines_outside_folders(entry, before, plan);
        }
        merged.restore_quota(plan.top.live, top_quota);

        // Only the top has changed, so watchers need not rescan the whole tree.
        if merged.events.is_incomplete {
            merged.events = Events::default();
            merged.record_event(EventKind::Rescan, plan.top.live);
        }
        *self = merged;
        Ok(Reply::Done)
    }

    fn move_merged_names(&mut self, entry: &Entry, plan: &MergePlan) {
        for (file, at) in &plan.links {
            self.redirect_link_to_live_file(entry, *file, at);
        }
        for (directories, name) in &plan.swaps {
            self.swap_name(entry, *directories, name);
        }
    }

    /// A merge does not change the top's expiry, and `merge` decides about the top's quota afterwards.
    fn restore_directory_attributes(&mut self, entry: &Entry, before: &State, plan: &MergePlan) {
        for pair in &plan.changed {
            self.swap_attributes(entry, before, *pair);
            if *pair != plan.top {
                self.adopt_quota_and_expiry(*pair);
            }
        }
    }

    /// Let the name `at` in the restored tree refer to the live file, in place of its restored copy.
    ///
    /// The live file stays, so a further name of its copy would otherwise be swapped in as a separate file. The two
    /// files are equal, so neither the directory nor any total changes.
    fn redirect_link_to_live_file(&mut self, entry: &Entry, file: Pair, at: &Location) {
        let Some(dentry) = self.dentry(at.parent, &at.name) else { return };
        self.put_dentry(at.parent, &at.name, Dentry { ino: file.live, ..dentry });
        self.update_metadata(entry, file.live, |inode| inode.nlink = inode.nlink.saturating_add(1));
        self.update_metadata(entry, file.restored, |inode| inode.nlink = inode.nlink.saturating_sub(1));
    }

    /// One of the two directories may lack the name.
    fn swap_name(&mut self, entry: &Entry, Pair { live, restored }: Pair, name: &Name) {
        let old = self.dentry(live, name).map(|dentry| dentry.ino);
        let new = self.dentry(restored, name).map(|dentry| dentry.ino);
        for (moved, from, to) in [(old, live, restored), (new, restored, live)] {
            match moved {
                Some(ino) => self.move_to_other_tree(entry, ino, name, from, to),
                // `from` had no such entry, so `to` loses the name.
                None => self.remove_name(entry, to, name),
            }
        }

        if let Some(file) = new.filter(|ino| self.file(*ino).is_ok()) {
            self.record_event_at(EventKind::Close, live, name, file);
        }
    }

    /// One half of a swap: let `name` in the directory `to` refer to `ino`, which had that name in `from`.
    fn move_to_other_tree(&mut self, entry: &Entry, ino: Ino, name: &Name, from: Ino, to: Ino) {
        match self.dentry(to, name) {
            Some(_) => self.replace_dentry(entry, to, name, ino),
            None => self.add_name(entry, to, name, ino),
        }
        // As after a rename, the next incremental backup must save the inode, and everything below it.
        self.update_metadata(entry, ino, |inode| {
            if inode.is_directory() {
                inode.mark_moved(entry.index);
            }
        });
        if let Some(old_site) = self.event_site(from, name) {
            self.record_event_at(EventKind::Rename { from: old_site }, to, name, ino);
        }
    }

    /// Update the totals after the swaps, from the bottom up.
    ///
    /// Entries have moved only between the two directories of a pair, so the sum of their totals is as in the state
    /// `before`. Only the restored directory is counted again. The top contains the hidden directory, so its total
    /// stays.
    fn recount_merged(&mut self, before: &State, plan: &MergePlan) {
        if !self.has_quotas() {
            return;
        }
        for pair @ Pair { live, restored } in plan.directories.iter().rev().copied() {
            let weights = self.entries_of(restored).map(|(_, dentry)| self.weight(dentry.ino));
            let in_restored = weights.fold(Total::ZERO, Total::plus);
            let in_both = before.derived.total(live).plus(before.derived.total(restored));
            if let Some(totals) = &mut self.derived.totals {
                totals.set(restored, in_restored);
                if pair != plan.top {
                    totals.set(live, in_both.minus(in_restored));
                }
            }
        }
    }

    /// Check the quotas that the merge does not replace, as if the hidden directory were deleted. `self` is the state
    /// before the merge.
    fn check_merged_quotas(&self, merged: &State, plan: &MergePlan, top_quota: RestoredQuota) -> Result<(), Refusal> {
        let Pair { live: top, restored: hidden } = plan.top;

        // The top and the directories above it contain the hidden directory, which `total_beside` leaves out.
        let keeps_quota = |ino: &Ino| *ino != top || matches!(top_quota, RestoredQuota::KeepOld);
        let mut at_and_above = self.derived.upwards(top).filter(keeps_quota);
        let fits_above = at_and_above
            .all(|ino| self.quota_allows_total(ino, self.total_beside(ino, hidden), merged.total_beside(ino, hidden)));
        if !fits_above {
            return Err(Refusal::QuotaExceeded);
        }

        // The directories below the top keep their own quotas only if the merge only adds. The first pair is the top.
        if plan.only_adds {
            let mut below = plan.directories.iter().skip(1).map(|pair| pair.live);
            let fits_below =
                below.all(|ino| self.quota_allows_total(ino, self.derived.total(ino), merged.derived.total(ino)));
            if !fits_below {
                return Err(Refusal::QuotaExceeded);
            }
        }
        Ok(())
    }

    fn quota_allows_total(&self, directory: Ino, old: Total, new: Total) -> bool {
        let used = old;
        let added = new;
        let removed = old;
        self.quota_allows_with_usage(directory, used, added, removed)
    }

    /// The restored directory gets the old owner and mode, so that the replaced entries stay protected until they are
    /// deleted.
    fn swap_attributes(&mut self, entry: &Entry, before: &State, Pair { live, restored }: Pair) {
        self.exchange_xattrs(live, restored);
        for (ino, other_ino) in [(live, restored), (restored, live)] {
            let Ok(other) = before.inode(other_ino) else { continue };
            self.update_metadata(entry, ino, |inode| {
                inode.mode = other.mode;
                inode.uid = other.uid;
                inode.gid = other.gid;
                inode.atime = other.atime;
                inode.mtime = other.mtime;
                inode.xattr_bytes = other.xattr_bytes;
                if let InodeKind::Directory { default_ttl_ns, .. } = &mut inode.kind
                    && let InodeKind::Directory { default_ttl_ns: new, .. } = other.kind
                {
                    *default_ttl_ns = new;
                }
            });
        }
        self.record_event(EventKind::Attributes, live);
    }

    /// A merge takes an inode out of a folder for temporary files in two ways: the folder gets the attributes of an
    /// ordinary directory, or an entry is swapped out of it.
    fn end_deadlines_outside_folders(&mut self, entry: &Entry, before: &State, plan: &MergePlan) {
        for directory in plan.changed.iter().flat_map(|pair| [pair.live, pair.restored]) {
            self.end_stale_deadlines(entry, before, directory);
        }

        for (pair, name) in &plan.swaps {
            for directory in [pair.live, pair.restored] {
                if let Some(moved) = self.dentry(directory, name)
                    && self.folder_of(directory).is_none()
                {
                    self.end_folder_deadlines_in_tree(entry, moved.ino);
                }
            }
        }
    }

    /// End the directory's own deadline if no folder is above it, and those below it if it is no longer a folder.
    fn end_stale_deadlines(&mut self, entry: &Entry, before: &State, directory: Ino) {
        let has_folder_above = self.may_have_folder_deadline(directory);
        if !has_folder_above {
            self.end_folder_deadline(directory);
        }

        // Suppose that `/tmp` and `/tmp/a` are folders, and the restored `/tmp/a` is an ordinary directory. Its files
        // are still inside `/tmp`, and may have been saved with deadlines from `/tmp`, so the deadlines stay. Formats
        // before 16 end them even then.
        let keeps_deadlines_below = self.rules().merge_keeps_deadlines() && self.folder_of(directory).is_some();
        let has_stopped_being_folder = before.is_folder(directory) && !self.is_folder(directory);
        if has_stopped_being_folder && !keeps_deadlines_below {
            self.end_folder_deadlines_below(entry, directory);
        }
    }

    fn adopt_quota_and_expiry(&mut self, Pair { live, restored }: Pair) {
        self.put_quota(live, self.quotas.get(&restored).copied());
        let Ok(new) = self.inode(restored).map(|inode| inode.rare.get()) else { return };
        self.update_inode(live, |inode| {
            inode.rare.update(|rare| {
                rare.deadline = new.deadline;
                rare.ephemeral = new.ephemeral;
            });
        });
    }
}
