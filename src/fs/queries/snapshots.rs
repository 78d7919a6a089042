//! Queries about snapshots, and about the files in them.
//!
//! A file in a snapshot has an inode number of its own, which combines the snapshot's number with the file's *live
//! number*: its inode number in the live tree, outside all snapshots. The snapshot's tree is a clone of the live tree,
//! and stores the file under the live number. So a query about such a file is translated to the live number, and
//! answered from the snapshot's tree. The inode numbers in the answer are translated back.

use crate::state::State;
use crate::state::snapshots::SnapshotRecord;
use crate::state::trees::Snapshot;
use crate::{Answer, Attributes, Ino, Query, Refusal, SNAPSHOTS_NAME, SnapshotEntry, SnapshotSettings};

impl State {
    /// The snapshots in which the directory `ino` is at or below the directory `within`, oldest first. Both arguments
    /// are live numbers.
    ///
    /// `within` is the top of what the client may see, such as the scope of its certificate. If `ino` was moved into
    /// that scope, the client must not get the snapshots from the time when `ino` was still outside.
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

    /// The path of an empty directory named `.snapshots`, which hides the snapshots. `None` if there is no such
    /// directory, or no snapshot.
    ///
    /// A mount shows the snapshots of each directory under the name `.snapshots`, unless the tree stores a real entry
    /// with that name. A call such as `chmod` on `.snapshots` makes the mount create a real, empty directory there,
    /// which can happen by accident. The path serves to advise the user to remove that directory.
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

    /// When an earlier release has last deleted scheduled snapshots to make room.
    #[cfg(test)]
    pub(crate) fn early_deletion(&self) -> Option<crate::EarlyDeletion> {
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
        // A query about an inode that the snapshot lacks is refused, whatever the query.
        tree.inode(ino.live())?;

        let found = answer(tree, &query.about(ino.live()))?;
        Ok(found.map_attributes(|live| Attributes { ino: live.ino.in_snapshot(number), ..live }))
    }
}
