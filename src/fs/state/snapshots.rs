//! The list of snapshots, and their schedules.
//!
//! The type parameter `Tree` is always `State`. It is a parameter only so that this file need not import `State`.

use super::hash::hash_of;
use super::hashed_map::HashedMap;
use crate::{ClusterTime, EarlyDeletion, LogIndex, Name, Schedule, Timestamp};
use keelfs_base::limits::SNAPSHOTS_MEMORY_BYTES;
use serde::{Deserialize, Serialize};
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, OnceLock};

#[derive(Clone, Default)]
pub(crate) struct Snapshots<Tree> {
    /// Oldest first.
    list: Arc<Vec<Snapshot<Tree>>>,
    /// The sum of the hashes of the records in the list.
    hash: u128,
    pub schedules: HashedMap<Name, Schedule>,
    pub counters: Counters,
    /// When an earlier release has last deleted scheduled snapshots to make room.
    pub early_deletion: Option<EarlyDeletion>,
    /// The entry that has raised the format to 19. Older snapshots go on hiding the files that have a deadline.
    pub expiring_shown_since: Option<LogIndex>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// The next snapshot gets the first free [number](SnapshotRecord::number) from this one on.
    pub(crate) next_number: u32,
    pub(crate) memory_bytes_max: u64,
    /// How many extents were copied between files while there were snapshots. `State::body_index_charge` needs this
    /// count.
    pub(crate) shared_extents: u64,
}

#[derive(Clone)]
pub(crate) struct Snapshot<Tree> {
    pub record: SnapshotRecord,
    pub tree: Arc<Tree>,
    /// Caches the charge against the next newer snapshot. When that successor changes, the snapshot gets a new, empty
    /// cell, because clones of the state share the old cell, and may still have the old successor.
    pub charge: Arc<OnceLock<u64>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRecord {
    pub(crate) name: Name,
    /// `None` for a manual snapshot.
    pub(crate) schedule: Option<Name>,
    /// The number in the upper bits of the snapshot's inode numbers.
    pub(crate) number: u32,
    /// The entry that has taken the snapshot. `cluster` and `clock` are the times of that entry.
    pub(crate) index: LogIndex,
    pub(crate) cluster: ClusterTime,
    pub(crate) clock: Timestamp,
    /// [`Counters::shared_extents`] at that entry.
    pub(crate) shared_extents: u64,
    /// The [hash of the tree](super::State::tree_hash) at that entry.
    pub(crate) hash: u128,
}

impl SnapshotRecord {
    /// Whether an early deletion may take this snapshot.
    pub(crate) fn is_expendable(&self, spared: &BTreeSet<LogIndex>) -> bool {
        self.schedule.is_some() && !spared.contains(&self.index)
    }
}

impl Default for Counters {
    fn default() -> Counters {
        Counters { next_number: 0, memory_bytes_max: SNAPSHOTS_MEMORY_BYTES, shared_extents: 0 }
    }
}

impl<Tree: Clone> Snapshots<Tree> {
    /// Oldest first.
    pub fn all(&self) -> &[Snapshot<Tree>] {
        &self.list
    }

    pub fn records(&self) -> impl DoubleEndedIterator<Item = &SnapshotRecord> {
        self.list.iter().map(|snapshot| &snapshot.record)
    }

    /// Add a snapshot, which must be newer than all others.
    pub fn push(&mut self, record: SnapshotRecord, tree: Tree) {
        self.hash = self.hash.wrapping_add(hash_of(&record));
        let list = Arc::make_mut(&mut self.list);
        if let Some(older) = list.last_mut() {
            older.charge = Arc::default();
        }
        list.push(Snapshot { record, tree: Arc::new(tree), charge: Arc::default() });
    }

    pub fn remove(&mut self, is_removed: impl Fn(&SnapshotRecord) -> bool) {
        let mut kept: Vec<Snapshot<Tree>> = Vec::new();
        for snapshot in self.list.iter() {
            if is_removed(&snapshot.record) {
                self.hash = self.hash.wrapping_sub(hash_of(&snapshot.record));
                if let Some(older) = kept.last_mut() {
                    older.charge = Arc::default();
                }
            } else {
                kept.push(snapshot.clone());
            }
        }
        self.list = Arc::new(kept);
    }

    /// The index of the newest snapshot of each schedule, except of `running`, which is about to take a newer one.
    pub(crate) fn newest_of_schedules(&self, running: Option<&Name>) -> BTreeSet<LogIndex> {
        let mut newest = BTreeMap::new();
        for record in self.records() {
            if let Some(schedule) = &record.schedule
                && Some(schedule) != running
            {
                newest.insert(schedule, record.index);
            }
        }
        newest.into_values().collect()
    }

    pub(crate) fn remove_expendable(&mut self, through: LogIndex, spared: &BTreeSet<LogIndex>) {
        self.remove(|record| record.is_expendable(spared) && record.index <= through);
    }

    /// Make room for the next snapshot of a schedule: remove its oldest snapshots, until it has one fewer than it
    /// keeps.
    pub fn rotate(&mut self, schedule: &Name) {
        let Some(&Schedule { keep, .. }) = self.schedules.get(schedule) else { return };
        let is_own = |record: &SnapshotRecord| record.schedule.as_ref() == Some(schedule);
        let staying = keep.saturating_sub(1) as usize;
        let newest_to_remove = self.records().filter(|record| is_own(record)).nth_back(staying);
        if let Some(&SnapshotRecord { index: through, .. }) = newest_to_remove {
            self.remove(|record| is_own(record) && record.index <= through);
        }
    }

    pub(crate) fn count_shared_extents(&mut self, extents: usize) {
        if !self.list.is_empty() {
            self.counters.shared_extents = self.counters.shared_extents.saturating_add(extents as u64);
        }
    }

    /// The contribution to the hash of the state.
    pub fn digest(&self) -> impl Serialize {
        (self.hash, self.schedules.digest(), self.counters)
    }
}
