//! Queries about snapshots, and in them.

use crate::state::State;
use crate::state::snapshots::SnapshotRecord;
use crate::state::trees::Snapshot;
use crate::{Answer, Attributes, EarlyDeletion, Ino, Query, Refusal, SNAPSHOTS_NAME, SnapshotEntry, SnapshotSettings};

impl State {
    /// The snapshots in which this directory is at or below `within`, oldest first.
    pub fn snapshots_with(&self, ino: Ino, within: Ino) -> Vec<SnapshotEntry> {
        let entry = |Snapshot { record, tree, .. }: &Snapshot| {
            let SnapshotRecord { name, schedule, number, index, clock: time, .. } = record.clone();
            let directory = tree.directory(ino).ok()?.attributes(ino.in_snapshot(number));
            if !tree.is_ancestor_or_self(within, ino) {
                return None;
            }
            Some(SnapshotEntry { name, index, time, schedule, directory })
        };
        self.snapshots.all().iter().filter_map(entry).collect()
    }

    /// The path of an empty real directory with the name `.snapshots`, if there are snapshots for it to hide.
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

    /// Let `answer` ask the snapshot that this inode of the query is in, with the numbers of the live tree.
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
