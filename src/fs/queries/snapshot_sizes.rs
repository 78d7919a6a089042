//! What snapshots keep in memory and on disk, and which of them must go when that is too much.
//!
//! All nodes would run out of memory together. So the *charge* of a snapshot follows from the items in which it differs
//! from the next newer tree, and is the same on all nodes. It is an upper estimate of the runs that were copied: a
//! change counts with the items before it, up to one run.

use crate::state::State;
use crate::state::hashed_map::HashedMap;
use crate::state::inode::Inode;
use crate::state::packed_map::{Difference, RUN_ITEMS_MAX};
use crate::state::trees::Snapshot;
use crate::{LogIndex, Name, Rewrite, Shortage, SnapshotCommand, SnapshotSize, Verdict};
use bytes::Bytes;
use keelfs_base::limits::BODY_BYTES_MAX;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// The charge for one item, with its share of the indexes and of the nodes above its run.
const ITEM_BYTES: u64 = 256;
/// The charge for the count of a body's used bytes.
const COUNT_BYTES: u64 = 24;
/// The log frees smaller bodies only when much of their segment is dead, so many more of them must go.
const SMALL_BODY_BYTES: u64 = 64 << 10;

/// The length of a body, which only the log knows. `None`: the body counts as far as it is used.
type Lengths<'a> = &'a dyn Fn(LogIndex) -> Option<u32>;

impl State {
    pub fn snapshot_sizes(&self) -> BTreeMap<LogIndex, SnapshotSize> {
        self.snapshot_sizes_with(&|_| None)
    }

    pub fn snapshot_sizes_with(&self, lengths: Lengths) -> BTreeMap<LogIndex, SnapshotSize> {
        let size = |memory_bytes| SnapshotSize { memory_bytes, disk_bytes: 0 };
        let mut sizes: BTreeMap<_, _> = self.charges().map(|(index, charge)| (index, size(charge))).collect();
        for (snapshot, bytes) in self.kept_bodies(lengths).into_values() {
            sizes.entry(snapshot).and_modify(|size| size.disk_bytes = size.disk_bytes.saturating_add(bytes));
        }
        sizes
    }

    /// The deleted data in the newest snapshot of each schedule. Other snapshots may have the same data.
    pub fn spared_bytes(&self, lengths: Lengths) -> BTreeMap<LogIndex, u64> {
        let spared = self.spared_snapshots(None);
        let kept = self.kept_bodies(lengths);
        let bytes_in = |tree: &State| {
            let bodies = kept.iter().filter(|(body, _)| tree.derived.bodies.contains_key(body));
            bodies.map(|(_, (_, bytes))| *bytes).fold(0, u64::saturating_add)
        };
        let snapshots = self.snapshots.all().iter().filter(|snapshot| spared.contains(&snapshot.record.index));
        snapshots.map(|snapshot| (snapshot.record.index, bytes_in(&snapshot.tree))).collect()
    }

    /// What rewrites may add to the charges. The last quarter of the limit is left to the changes of clients.
    pub fn spare_snapshot_memory(&self) -> u64 {
        let limit = self.snapshots.counters.memory_bytes_max;
        self.charges().map(|(_, charge)| charge).fold(limit.saturating_sub(limit / 4), u64::saturating_sub)
    }

    /// About how much a rewrite adds to them.
    pub fn charge_of(&self, rewrite: &Rewrite) -> u64 {
        match rewrite.extents.iter().filter(|extent| self.is_in_snapshot(extent.index)).count() {
            0 => 0,
            shared => (shared.saturating_add(RUN_ITEMS_MAX) as u64).saturating_mul(ITEM_BYTES),
        }
    }

    /// Fill in the verdict of a command that takes a snapshot.
    pub fn fill_verdict(&self, command: &mut SnapshotCommand, are_disks_full: bool) {
        let (running, verdict) = match command {
            SnapshotCommand::Create { verdict, .. } => (None, verdict),
            SnapshotCommand::RunSchedule { schedule, verdict, .. } => (Some(&*schedule), verdict),
            _ => return,
        };
        *verdict = if are_disks_full { Verdict::Lacks(Shortage::Disks) } else { self.clone().make_room(running) };
    }

    /// The newest snapshot always stays. It is largest when it is needed most: after the whole tree was deleted.
    fn make_room(mut self, running: Option<&Name>) -> Verdict {
        if let Some(schedule) = running {
            self.snapshots.rotate(schedule);
        }
        let spared = self.snapshots.newest_of_schedules(running);
        let mut verdict = Verdict::Fits;
        let limit = self.snapshots.counters.memory_bytes_max;
        while self.charges().map(|(_, charge)| charge).fold(0, u64::saturating_add) > limit {
            let expendable = self.snapshots.records().rev().skip(1).filter(|record| record.is_expendable(&spared));
            let Some(oldest) = expendable.map(|record| record.index).min() else {
                return Verdict::Lacks(Shortage::Memory);
            };
            self.snapshots.give_up(oldest, &spared);
            verdict = Verdict::FitsWithout(oldest);
        }
        verdict
    }

    /// What a leader proposes while the disks are full: the fewest of the oldest scheduled snapshots that make space
    /// for a write. `None`: their loss would be in vain.
    pub fn deletion_for_full_disks(&self) -> Option<SnapshotCommand> {
        self.deletion_for_full_disks_with(&|_| None)
    }

    pub fn deletion_for_full_disks_with(&self, lengths: Lengths) -> Option<SnapshotCommand> {
        let spared = self.snapshots.newest_of_schedules(None);
        let staying: Vec<&Snapshot> =
            self.snapshots.all().iter().filter(|snapshot| !snapshot.record.is_expendable(&spared)).collect();
        let stays = |body: &LogIndex| staying.iter().any(|snapshot| snapshot.tree.derived.bodies.contains_key(body));
        let mut freed: Vec<_> =
            self.kept_bodies(lengths).into_iter().filter(|(body, _)| !stays(body)).map(|(_, kept)| kept).collect();
        freed.sort_unstable();
        let mut missing = BODY_BYTES_MAX as u64;
        for (through, bytes) in freed {
            let gain = if bytes < SMALL_BODY_BYTES { bytes / 16 } else { bytes };
            missing = missing.saturating_sub(gain);
            if missing == 0 {
                return Some(SnapshotCommand::GiveUp { through });
            }
        }
        None
    }

    /// The bodies that only snapshots have: the newest of these, and the length of the body.
    fn kept_bodies(&self, lengths: Lengths) -> BTreeMap<LogIndex, (LogIndex, u64)> {
        let mut kept = BTreeMap::new();
        for (Snapshot { record, tree, .. }, newer) in self.with_newer_trees() {
            let extents = tree.extents.diff(&newer.extents, None).filter_map(|(_, old, _)| old);
            for extent in extents.filter(|extent| !self.derived.bodies.contains_key(&extent.index)) {
                let whole = || (record.index, lengths(extent.index).map_or(0, u64::from));
                let (_, bytes) = kept.entry(extent.index).or_insert_with(whole);
                *bytes = extent.end(extent.offset.into()).max(*bytes);
            }
        }
        kept
    }

    fn charges(&self) -> impl Iterator<Item = (LogIndex, u64)> {
        self.with_newer_trees().map(|(Snapshot { record, tree, charge }, newer)| {
            let count = || tree.charge_against(newer);
            // The live tree changes, so only a charge against another snapshot may be cached.
            let bytes = if newer.is_snapshot { *charge.get_or_init(count) } else { count() };
            (record.index, bytes)
        })
    }

    fn charge_against(&self, newer: &State) -> u64 {
        // A copy that has come and gone is no difference, but it has changed the counts of its bodies twice.
        let shared = newer.snapshots.counters.shared_extents.saturating_sub(self.snapshots.counters.shared_extents);
        let counts = shared.saturating_mul(RUN_ITEMS_MAX as u64).min(self.derived.bodies.len() as u64);
        let charges = [
            counts.saturating_mul(COUNT_BYTES),
            charge(&self.inodes, &newer.inodes, |(_, old, new)| old.map_or(0, |old| beside_inode(old, new))),
            charge(&self.dentries, &newer.dentries, |((_, name), old, _)| {
                old.map_or(0, |_| name.as_bytes().len() as u64)
            }),
            // Extents are small.
            charge(&self.extents, &newer.extents, |_| 0) / 2,
            charge(&self.xattrs, &newer.xattrs, |((_, name), old, _)| {
                old.map(Bytes::len).map_or(0, |value| value.saturating_add(name.len()) as u64)
            }),
            charge(&self.corrections, &newer.corrections, |_| 0) / 2,
            charge(&self.quotas, &newer.quotas, |_| 0),
        ];
        charges.into_iter().fold(0, u64::saturating_add)
    }
}

/// `beside`: the bytes that a difference keeps outside its run.
fn charge<K: Ord + Clone + Serialize, V: Clone + Eq + Serialize>(
    old: &HashedMap<K, V>,
    new: &HashedMap<K, V>,
    beside: impl Fn(Difference<K, V>) -> u64,
) -> u64 {
    let mut total = 0_u64;
    let mut after = Unbounded;
    for difference @ (key, ..) in old.diff(new, None) {
        let items = old.range((after, Included(key))).take(RUN_ITEMS_MAX).count() as u64;
        total = total.saturating_add(items.saturating_mul(ITEM_BYTES)).saturating_add(beside(difference));
        after = Excluded(key);
    }
    total
}

/// Names that have come and gone in a directory are no difference, but each has copied a run of its entries.
fn beside_inode(old: &Inode, new: Option<&Inode>) -> u64 {
    let gone = |inode: &Inode| inode.cookie_next().saturating_sub(inode.entries());
    let passed = new.map_or(0, gone).saturating_sub(gone(old));
    let copied = passed.saturating_mul(RUN_ITEMS_MAX as u64).min(old.entries());
    copied.saturating_mul(ITEM_BYTES / 2).saturating_add(old.target_bytes() as u64)
}

// Released names.
impl State {
    #[doc(hidden)]
    pub fn judge(&self, command: &mut SnapshotCommand, are_disks_full: bool) {
        self.fill_verdict(command, are_disks_full)
    }

    #[doc(hidden)]
    pub fn relief_for_disks(&self) -> Option<SnapshotCommand> {
        self.deletion_for_full_disks()
    }

    #[doc(hidden)]
    pub fn relief_for_disks_with(&self, lengths: Lengths) -> Option<SnapshotCommand> {
        self.deletion_for_full_disks_with(lengths)
    }
}
