//! The checks of the snapshots of the tree.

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

        // The newest snapshot comes first, so `newer` is always checked already.
        for (Snapshot { record, tree, .. }, newer) in self.with_newer_trees() {
            let in_snapshot =
                |broken: Broken| Broken { what: format!("snapshot {}: {}", record.name, broken.what), ..broken };
            ensure("I22", tree.tree_hash() == record.hash, || "it has changed".into()).map_err(in_snapshot)?;
            // The checks must also see the inodes that a snapshot hides.
            let with_hidden = State { is_snapshot: false, ..State::clone(tree) };
            with_hidden.check_against(newer).map_err(in_snapshot)?;
        }
        Ok(())
    }

    /// Check only the inodes in which this tree differs from `newer`. Checking all inodes of up to 64 snapshots would
    /// take 64 times as long.
    fn check_against(&self, newer: &State) -> Result<(), Broken> {
        let State { inodes, dentries, extents, xattrs, derived, .. } = self;

        // The sums of `newer` are right, so those of this tree are right if the differing items account for the
        // difference.
        let sums_agree = [
            inodes.diff_is_complete(&newer.inodes),
            dentries.diff_is_complete(&newer.dentries),
            extents.diff_is_complete(&newer.extents),
            xattrs.diff_is_complete(&newer.xattrs),
        ];
        ensure("I11", !sums_agree.contains(&false), || "a sum is wrong".into())?;

        let mut changed: BTreeSet<Ino> = inodes.diff(&newer.inodes, None).map(|(ino, ..)| *ino).collect();
        changed.extend(extents.diff(&newer.extents, None).map(|((ino, _), ..)| *ino));
        changed.extend(xattrs.diff(&newer.xattrs, None).map(|((ino, _), ..)| *ino));
        for ((parent, _), old, new) in dentries.diff(&newer.dentries, None) {
            changed.insert(*parent);
            changed.extend(old.into_iter().chain(new).map(|dentry| dentry.ino));
        }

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

    /// If the inode is absent, nothing may refer to it.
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

        // Only entries with valid cookies are counted, so an invalid cookie fails the check too.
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
