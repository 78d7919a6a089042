//! Queries about snapshots, and about the files in them.

use crate::state::State;
use crate::state::snapshots::SnapshotRecord;
use crate::state::trees::Snapshot;
use crate::{Answer, Attributes, Ino, Query, Refusal, SNAPSHOTS_NAME, SnapshotEntry, SnapshotSettings};

impl State {
    /// See [`Query::Snapshots`]. Both arguments are numbers of the live tree.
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

    /// See [`Query::HiddenSnapshots`]. A call such as `chmod` on `.snapshots` makes a mount create a real, empty
    /// directory there, which can happen by accident. The path serves to advise the user to remove that directory.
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

    #[cfg(test)]
    pub(crate) fn early_deletion(&self) -> Option<crate::EarlyDeletion> {
        self.snapshots.early_deletion
    }

    /// A snapshot's tree stores its inodes under their numbers in the live tree. So `answer` gets the query with such a
    /// number, and the numbers in its result are translated back.
    pub(super) fn answer_in_snapshot(
        &self,
        ino: Ino,
        query: &Query,
        answer: impl FnOnce(&State, &Query) -> Result<Answer, Refusal>,
    ) -> Result<Answer, Refusal> {
        let tree = self.tree_of(ino)?;
        let number = ino.snapshot().ok_or(Refusal::NoSuchInode)?;
        // A query about an inode that the snapshot lacks is refused, whatever the query.
        tree.inode(ino.live())?;

        let found = answer(tree, &query.about(ino.live()))?;
        Ok(found.map_attributes(|live| Attributes { ino: live.ino.in_snapshot(number), ..live }))
    }
}
