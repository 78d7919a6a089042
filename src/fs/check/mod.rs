//! Checks of the invariants of [`State`], for tests and for `keelfs check`.
//!
//! Commands maintain counts, hashes and indexes step by step, so a bug can leave them wrong without any visible
//! failure. These checks compute them again from the items of the maps.

mod inodes;
mod sessions;
mod snapshots;
mod tree;

use crate::state::State;
use crate::{Broken, ensure};

impl State {
    /// Check the invariants I1 to I23 of [`State`], except I15, and L1 to L8 of its locks. The time is linear in the
    /// size of the state.
    pub fn check(&self) -> Result<(), Broken> {
        self.check_sums()?;
        self.check_derived()?;
        self.check_dentries()?;
        for (ino, inode) in self.inodes.iter() {
            self.check_inode(*ino, inode)?;
            self.check_orphan(*ino, inode)?;
            self.check_lifetime(*ino, inode)?;
        }
        self.check_versions()?;
        self.check_tree()?;
        self.check_folder_deadlines()?;
        self.check_inodes_exist()?;
        self.check_holds()?;
        self.check_sessions()?;
        self.check_nodes()?;
        self.check_quota_owners()?;
        self.check_delegations()?;
        self.check_snapshots()?;
        self.check_locks()
    }

    fn check_sums(&self) -> Result<(), Broken> {
        let sums = [
            ("inodes", self.inodes.sum_is_correct()),
            ("dentries", self.dentries.sum_is_correct()),
            ("extents", self.extents.sum_is_correct()),
            ("attributes", self.xattrs.sum_is_correct()),
            ("corrections", self.corrections.sum_is_correct()),
            ("sessions", self.sessions.sum_is_correct()),
            ("replies", self.replies.sum_is_correct()),
            ("orphans", self.orphans.sum_is_correct()),
            ("holds", self.holds.sum_is_correct()),
            ("nodes", self.nodes.sum_is_correct()),
            ("quotas", self.quotas.sum_is_correct()),
            ("delegations", self.delegations.active.sum_is_correct()),
            ("shares", self.delegations.shares.sum_is_correct()),
            ("losses", self.delegations.losses.sum_is_correct()),
            ("queues", self.delegations.queues.sum_is_correct()),
            ("schedules", self.snapshots.schedules.sum_is_correct()),
            ("lifetimes", self.lifetimes.sum_is_correct()),
            ("courtesies", self.outages.courtesies.sum_is_correct()),
            ("mounts", self.outages.mounts.sum_is_correct()),
            ("ended sessions", self.outages.ended.sum_is_correct()),
            ("incidents", self.outages.incidents.sum_is_correct()),
        ];
        for (map, is_correct) in sums {
            ensure("I11", is_correct, || format!("wrong sum of {map}"))?;
        }
        Ok(())
    }

    fn check_derived(&self) -> Result<(), Broken> {
        let same = self.derived == self.compute_derived();
        ensure("I10", same, || "the derived indexes do not match the data".into())
    }

    fn check_nodes(&self) -> Result<(), Broken> {
        let stray = self.nodes.iter().find(|(node, _)| **node >= self.next_node);
        ensure("I17", stray.is_none(), || format!("the next node id is {}, but there is {stray:?}", self.next_node))
    }
}
