//! The checks of the snapshots of the tree.
//!
//! A snapshot shares most of its items with the next newer tree, so only the differences are checked. For example, if
//! one file was written since the newest snapshot, only that inode is checked in the snapshot. Each failure names the
//! broken invariant by its number in the comment of [`State`].
//!
//! Each map of a tree keeps its *sum* up to date: the sum of the hashes of its items, from which the hash of the tree
//! is computed. Each tree also has `derived` indexes, which follow from its maps and make lookups fast.

use crate::state::State;
use crate::state::trees::Snapshot;
use crate::{Broken, Ino, ensure};
use itertools::Itertools;
use std::collections::BTreeSet;

impl State {
    pub(super) fn check_snapshots(&self) -> Result<(), Broken> {
        let records = || self.snapshots.records();
        let are_unique =
            records().map(|record| &record.name).all_unique() && records().map(|record| record.number).all_unique();
        ensure("I22", are_unique, || "two snapshots have the same name or number".into())?;

        // Go from the newest snapshot to the oldest. `newer` is first the live tree, and then the snapshot of the
        // previous round, so it is always checked already.
        for (Snapshot { record, tree, .. }, newer) in self.with_newer_trees() {
            let in_snapshot =
                |broken: Broken| Broken { what: format!("snapshot {}: {}", record.name, broken.what), ..broken };
            ensure("I22", tree.tree_hash() == record.hash, || "it has changed".into()).map_err(in_snapshot)?;
            // While `is_snapshot` is set, lookups hide the inodes that have no name, expire or are ephemeral. The
            // checks must see all inodes, so they run on a clone without that flag.
            let with_hidden = State { is_snapshot: false, ..State::clone(tree) };
            with_hidden.check_against(newer).map_err(in_snapshot)?;
        }
        Ok(())
    }

    /// Check `self`, the tree of a snapshot, but only the inodes in which it differs from the tree `newer`, which is
    /// checked already. Checking all inodes of up to 64 snapshots would take 64 times as long.
    fn check_against(&self, newer: &State) -> Result<(), Broken> {
        let State { inodes, dentries, extents, xattrs, derived, .. } = self;

        // Check the sums without hashing all items. `diff_is_complete` tests that the items in which two maps differ
        // account for the difference between their sums. The sums of `newer` are checked already, so the sums of this
        // tree are then right too.
        let sums_agree = [
            inodes.diff_is_complete(&newer.inodes),
            dentries.diff_is_complete(&newer.dentries),
            extents.diff_is_complete(&newer.extents),
            xattrs.diff_is_complete(&newer.xattrs),
        ];
        ensure("I11", !sums_agree.contains(&false), || "a sum is wrong".into())?;

        // Collect the inodes that a difference concerns. `diff` yields each differing key with its values in the two
        // maps, and `None` lets the comparison begin at the first key.
        let mut changed: BTreeSet<Ino> = inodes.diff(&newer.inodes, None).map(|(ino, ..)| *ino).collect();
        changed.extend(extents.diff(&newer.extents, None).map(|((ino, _), ..)| *ino));
        changed.extend(xattrs.diff(&newer.xattrs, None).map(|((ino, _), ..)| *ino));
        for ((parent, _), old, new) in dentries.diff(&newer.dentries, None) {
            changed.insert(*parent);
            changed.extend(old.into_iter().chain(new).map(|dentry| dentry.ino));
        }

        // `cookies` finds a name by its position in a listing, and `links` finds the names of an inode, so each must
        // have one item for each dentry. `bodies` must list each log entry in which an extent has its data.
        let has_all_names = derived.cookies.len() == dentries.len() && derived.links.len() == dentries.len();
        let has_bodies =
            |ino: &Ino| self.extents_of(*ino).all(|(_, extent)| derived.bodies.contains_key(&extent.index));
        let is_indexed = has_all_names && changed.iter().all(has_bodies);
        ensure("I10", is_indexed, || "the derived indexes do not match the data".into())?;

        for ino in changed {
            self.check_changed_inode(ino)?;
        }
        Ok(())
    }

    /// Check one inode of a snapshot, without a visit of the whole tree. If the inode is absent, nothing may refer to
    /// it.
    fn check_changed_inode(&self, ino: Ino) -> Result<(), Broken> {
        let Some(inode) = self.inodes.get(&ino) else {
            let items = [
                self.links_of(ino).count(),
                self.entries_of(ino).count(),
                self.extents_of(ino).count(),
                self.xattrs_of(ino).count(),
            ];
            return ensure("I1", items == [0; 4], || format!("inode {} is missing", ino.0));
        };

        // A cookie is the position of an entry in listings, and is valid if it is below the directory's next cookie.
        // Only valid entries are counted, so the check fails for an invalid cookie as well as for a wrong count.
        let entries = self.entries_of(ino).filter(|(_, dentry)| dentry.cookie < inode.cookie_next()).count() as u64;
        ensure("I5", entries == inode.entries(), || format!("inode {} has {entries} valid entries", ino.0))?;

        // The walk to the root is bounded, because a broken tree may have a cycle.
        let top = self.derived.upwards(ino).take(self.inodes.len()).last();
        ensure("I3", !inode.is_linked() || top == Some(Ino::ROOT), || {
            format!("inode {} is not below the root", ino.0)
        })?;
        self.check_inode(ino, inode)
    }
}
