//! The list of snapshots, and their schedules.
//!
//! A snapshot keeps the file system as it was at one log entry, for users to read. It is not a Raft snapshot. It
//! consists of a [`SnapshotRecord`] and a *tree*: a clone of the state without its sessions, locks and nodes. The clone
//! shares all unchanged items with the live state.
//!
//! A *schedule* takes snapshots at an interval, and keeps a fixed number of them.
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
    /// The schedules, by name.
    pub schedules: HashedMap<Name, Schedule>,
    pub counters: Counters,
    /// When an earlier release has last deleted scheduled snapshots to make room.
    pub early_deletion: Option<EarlyDeletion>,
}

/// The numbers that belong to all snapshots together.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Counters {
    /// The next snapshot gets the first free [number](SnapshotRecord::number) from this one on.
    pub(crate) next_number: u32,
    /// The limit of the memory of all snapshots.
    pub(crate) memory_bytes_max: u64,
    /// How many extents were copied between files while there were snapshots. The snapshots' memory is estimated by
    /// comparing their trees, and this count covers what the comparison can miss:
    ///
    /// 1. A snapshot and the live tree share a map that counts the bytes in use of each *body* (an entry's file data).
    /// 2. Copying an extent changes a count, so the live tree gets its own copy of that part of the map.
    /// 3. The copied extent is deleted. The trees are equal again, but that part still takes memory twice.
    pub(crate) shared_extents: u64,
}

#[derive(Clone)]
pub(crate) struct Snapshot<Tree> {
    pub record: SnapshotRecord,
    pub tree: Arc<Tree>,
    /// Caches the *charge*: the estimated memory that this snapshot takes beyond its successor, the next newer
    /// snapshot. When the successor changes, the snapshot gets a new, empty cell. The old cell stays as it is, because
    /// clones of the state share it, and may still have the old successor.
    pub charge: Arc<OnceLock<u64>>,
}

/// The metadata of one snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SnapshotRecord {
    pub(crate) name: Name,
    /// The schedule that has taken the snapshot. `None` for a manual snapshot.
    pub(crate) schedule: Option<Name>,
    /// Identifies the snapshot. Clients see the snapshot's inodes under inode numbers that have this number in their
    /// upper bits.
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
    /// Whether an early deletion may take this snapshot. `spared` are the indexes of snapshots that must stay.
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
    /// All snapshots, oldest first.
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
        // The snapshot that was the newest gets a successor, so it needs a new cell for its charge.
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
                // The previous snapshot gets another successor, so it needs a new cell for its charge.
                if let Some(older) = kept.last_mut() {
                    older.charge = Arc::default();
                }
            } else {
                kept.push(snapshot.clone());
            }
        }
        self.list = Arc::new(kept);
    }

    /// The index of the newest snapshot of each schedule. An early deletion spares these.
    /// `running` is a schedule that is about to take a newer snapshot, so none of its present snapshots is listed.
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

    /// Remove the scheduled snapshots up to the index `through`, except those in `spared`.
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

    /// Add to [`Counters::shared_extents`] that so many extents were copied from one file to another.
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
