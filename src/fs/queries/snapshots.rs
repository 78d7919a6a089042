//! Queries about snapshots, and about the files in them.
//!
//! The number of an inode in a snapshot contains the number of the snapshot. So a query about such an inode is
//! translated to the plain number, answered from the snapshot's tree, and translated back.

use crate::state::State;
use crate::state::snapshots::SnapshotRecord;
use crate::state::trees::Snapshot;
use crate::{Answer, Attributes, EarlyDeletion, Ino, Query, Refusal, SNAPSHOTS_NAME, SnapshotEntry, SnapshotSettings};

impl State {
    /// The snapshots in which the directory `ino` is at or below `within`, oldest first.
    pub fn snapshots_with(&self, ino: Ino, within: Ino) -> Vec<SnapshotEntry> {
        let mut entries = Vec::new();
        for Snapshot { record, tree, .. } in self.snapshots.all() {
            let Ok(inode) = tree.directory(ino) else { continue };
            if tree.is_ancestor_or_self(within, ino) {
                let SnapshotRecord { name, schedule, number, index, clock, .. } = record.clone();
                let directory = inode.attributes(ino.in_snapshot(number));
                entries.push(SnapshotEntry { name, index, time: clock, schedule, directory });
            }
        }
        entries
    }

    /// The path of an empty real directory with the name `.snapshots`. Such a directory hides the snapshots that a
    /// mount would show there. `None` if there is no such directory, or no snapshot.
    pub(super) fn hidden_snapshots(&self) -> Option<Vec<u8>> {
        if self.snapshots.all().is_empty() {
            return None;
        }
        let named = self.dentries.iter().filter(|((_, name), _)| name.as_bytes() == SNAPSHOTS_NAME);
        let mut empty =
            named.filter(|(_, dentry)| self.directory(dentry.ino).is_ok_and(|directory| directory.entries() == 0));
        empty.find_map(|(_, dentry)| self.path_to(dentry.ino))
    }

    pub fn snapshot_settings(&self) -> SnapshotSettings {
        let schedules =
            self.snapshots.schedules.iter().map(|(name, schedule)| (name.clone(), schedule.clone())).collect();
        SnapshotSettings { schedules, memory_bytes_max: self.snapshots.counters.memory_bytes_max }
    }

    /// When the cluster has last deleted scheduled snapshots to make room.
    pub fn early_deletion(&self) -> Option<EarlyDeletion> {
        self.snapshots.early_deletion
    }

    /// Answer a query about `ino`, an inode in a snapshot. `answer` gets the snapshot's tree, and the query with the
    /// inode's number in the live tree. The numbers in its result are translated back.
    pub(super) fn answer_in_snapshot(
        &self,
        ino: Ino,
        query: &Query,
        answer: impl FnOnce(&State, &Query) -> Result<Answer, Refusal>,
    ) -> Result<Answer, Refusal> {
        let tree = self.tree_of(ino)?;
        let number = ino.snapshot().ok_or(Refusal::NoSuchInode)?;
        tree.inode(ino.live())?;
        let found = answer(tree, &query.about(ino.live()))?;
        Ok(found.map_attributes(|found| Attributes { ino: found.ino.in_snapshot(number), ..found }))
    }
}
