//! The snapshots of the tree. Each has a `Tree`: a clone of the state without its sessions, locks and nodes.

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
    /// Always the sum of the hashes of the records in the list.
    hash: u128,
    pub schedules: HashedMap<Name, Schedule>,
    pub counters: Counters,
    /// The latest one.
    pub early_deletion: Option<EarlyDeletion>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    pub(crate) next_number: u32,
    pub(crate) memory_bytes_max: u64,
    /// How many extents were copied while there were snapshots.
    pub(crate) shared_extents: u64,
}

#[derive(Clone)]
pub(crate) struct Snapshot<Tree> {
    pub record: SnapshotRecord,
    pub tree: Arc<Tree>,
    /// Caches the charge against the next newer snapshot. Clones of the state share the cell, so a snapshot must get a
    /// new cell whenever its successor changes.
    pub charge: Arc<OnceLock<u64>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRecord {
    pub(crate) name: Name,
    pub(crate) schedule: Option<Name>,
    /// A part of the numbers of its inodes.
    pub(crate) number: u32,
    pub(crate) index: LogIndex,
    pub(crate) cluster: ClusterTime,
    pub(crate) clock: Timestamp,
    pub(crate) shared_extents: u64,
    /// See [`super::State::tree_hash`].
    pub(crate) hash: u128,
}

impl SnapshotRecord {
    /// Whether the cluster may delete this snapshot to make room.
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
    pub fn all(&self) -> &[Snapshot<Tree>] {
        &self.list
    }

    pub fn records(&self) -> impl DoubleEndedIterator<Item = &SnapshotRecord> {
        self.list.iter().map(|snapshot| &snapshot.record)
    }

    /// It must be the newest one.
    pub fn push(&mut self, record: SnapshotRecord, tree: Tree) {
        self.hash = self.hash.wrapping_add(hash_of(&record));
        let list = Arc::make_mut(&mut self.list);
        // In a clone of the state, another snapshot may follow it.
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

    /// The newest snapshot of each schedule, except of the schedule that is about to take a newer one.
    pub fn newest_of_schedules(&self, running: Option<&Name>) -> BTreeSet<LogIndex> {
        let scheduled = self.records().filter_map(|record| Some((record.schedule.as_ref()?, record.index)));
        let newest: BTreeMap<_, _> = scheduled.filter(|(schedule, _)| Some(*schedule) != running).collect();
        newest.into_values().collect()
    }

    /// Remove the scheduled snapshots up to this one, except the spared ones.
    pub fn give_up(&mut self, through: LogIndex, spared: &BTreeSet<LogIndex>) {
        self.remove(|record| record.is_expendable(spared) && record.index <= through);
    }

    /// Remove as many of the oldest snapshots of a schedule as its next one needs.
    pub fn rotate(&mut self, schedule: &Name) {
        let keep = self.schedules.get(schedule).map_or(u32::MAX, |found| found.keep);
        let is_own = |record: &SnapshotRecord| record.schedule.as_ref() == Some(schedule);
        let staying = keep.saturating_sub(1) as usize;
        let newest_to_remove = self.records().filter(|record| is_own(record)).nth_back(staying);
        if let Some(&SnapshotRecord { index: through, .. }) = newest_to_remove {
            self.remove(|record| is_own(record) && record.index <= through);
        }
    }

    pub fn note_shared(&mut self, extents: usize) {
        if !self.list.is_empty() {
            self.counters.shared_extents = self.counters.shared_extents.saturating_add(extents as u64);
        }
    }

    pub fn digest(&self) -> impl Serialize {
        (self.hash, self.schedules.digest(), self.counters)
    }
}
