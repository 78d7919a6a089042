//! What snapshots keep in memory and on disk, and whether another snapshot fits.
//!
//! A snapshot shares its maps with the next newer tree, and a change copies the whole [run](crate::state::packed_map)
//! of the changed item. So a snapshot costs memory only for the runs in which the two trees differ.
//!
//! Too many snapshots would exhaust the memory of all nodes together. The cluster therefore limits that memory, and all
//! nodes must agree on when the limit is reached. Measured memory differs between nodes. So the limit applies to
//! *charges*: upper estimates that are computed from the state alone.

use crate::state::State;
use crate::state::hashed_map::HashedMap;
use crate::state::inode::Inode;
use crate::state::packed_map::RUN_ITEMS_MAX;
use crate::state::trees::Snapshot;
use crate::{LogIndex, Name, Rewrite, Shortage, SnapshotCommand, SnapshotSize, Verdict};
use keelfs_base::limits::SNAPSHOTS_MAX;
use serde::Serialize;
use std::collections::BTreeMap;
use std::ops::Bound::{Excluded, Included, Unbounded};

/// The charge for one item of a map, with its share of the indexes and of the B-tree that holds the runs.
const ITEM_BYTES: u64 = 256;
/// The charge for one item in the index of bodies.
const COUNT_BYTES: u64 = 24;

/// Returns the length of a body, which only the log knows. If the result is `None`, the body is taken to end with its
/// last used byte.
type Lengths<'a> = &'a dyn Fn(LogIndex) -> Option<u32>;

/// A body that only snapshots use.
struct KeptBody {
    /// The index of the newest snapshot that uses the body.
    newest_snapshot: LogIndex,
    bytes: u64,
}

impl State {
    pub fn snapshot_sizes(&self) -> BTreeMap<LogIndex, SnapshotSize> {
        self.snapshot_sizes_with(&|_| None)
    }

    /// The size of each snapshot, by the index of its entry. A body that the live tree no longer uses counts only for
    /// the newest snapshot that uses it.
    pub fn snapshot_sizes_with(&self, lengths: Lengths) -> BTreeMap<LogIndex, SnapshotSize> {
        let in_memory = |memory_bytes| SnapshotSize { memory_bytes, disk_bytes: 0 };
        let mut sizes: BTreeMap<_, _> = self.charges().map(|(index, charge)| (index, in_memory(charge))).collect();
        for body in self.kept_bodies(lengths).into_values() {
            if let Some(size) = sizes.get_mut(&body.newest_snapshot) {
                size.disk_bytes = size.disk_bytes.saturating_add(body.bytes);
            }
        }
        sizes
    }

    /// How much of the memory limit rewrites may still use. The last quarter is left to the changes of clients.
    pub fn spare_snapshot_memory(&self) -> u64 {
        let limit = self.snapshots.counters.memory_bytes_max;
        let usable = limit.saturating_sub(limit / 4);
        usable.saturating_sub(self.total_charge())
    }

    /// About how much a rewrite adds to the charges. The replaced extents that snapshots share are taken to be
    /// neighbours.
    pub fn charge_of(&self, rewrite: &Rewrite) -> u64 {
        match rewrite.extents.iter().filter(|extent| self.is_in_snapshot(extent.index)).count() {
            0 => 0,
            shared => (shared.saturating_add(RUN_ITEMS_MAX) as u64).saturating_mul(ITEM_BYTES),
        }
    }

    /// Fill in the [`Verdict`] of a command that takes a snapshot.
    pub fn fill_verdict(&self, command: &mut SnapshotCommand, are_disks_full: bool) {
        let (running, verdict) = match command {
            SnapshotCommand::Create { verdict, .. } => (None, verdict),
            SnapshotCommand::RunSchedule { schedule, verdict, .. } => (Some(&*schedule), verdict),
            _ => return,
        };
        *verdict = if are_disks_full { Verdict::Lacks(Shortage::Disks) } else { self.clone().verdict(running) };
    }

    /// `running` is the schedule that takes the next snapshot, if any. Its oldest snapshots go anyway, and do not
    /// count.
    fn verdict(mut self, running: Option<&Name>) -> Verdict {
        if let Some(schedule) = running {
            self.snapshots.rotate(schedule);
        }
        if self.snapshots.all().len() >= SNAPSHOTS_MAX {
            Verdict::Lacks(Shortage::Count)
        } else if self.total_charge() > self.snapshots.counters.memory_bytes_max {
            Verdict::Lacks(Shortage::Memory)
        } else {
            Verdict::Fits
        }
    }

    fn kept_bodies(&self, lengths: Lengths) -> BTreeMap<LogIndex, KeptBody> {
        let mut kept = BTreeMap::new();
        // The extents that a snapshot shares with the next newer tree are skipped: the live tree uses their bodies, or
        // they are in `kept` already.
        for (Snapshot { record, tree, .. }, newer) in self.with_newer_trees() {
            let extents = tree.extents.diff(&newer.extents, None).filter_map(|(_, old, _)| old);
            for extent in extents.filter(|extent| !self.derived.bodies.contains_key(&extent.index)) {
                let body = kept.entry(extent.index).or_insert_with(|| KeptBody {
                    newest_snapshot: record.index,
                    bytes: lengths(extent.index).map_or(0, u64::from),
                });
                let start_in_body = u64::from(extent.offset);
                let end_in_body = extent.end(start_in_body);
                body.bytes = body.bytes.max(end_in_body);
            }
        }
        kept
    }

    fn total_charge(&self) -> u64 {
        self.charges().map(|(_, charge)| charge).fold(0, u64::saturating_add)
    }

    /// The index and the charge of each snapshot, newest first.
    fn charges(&self) -> impl Iterator<Item = (LogIndex, u64)> {
        self.with_newer_trees().map(|(Snapshot { record, tree, charge }, newer)| {
            let count = || tree.charge_against(newer);
            // The live tree changes, so only a charge against another snapshot may be cached.
            let bytes = if newer.is_snapshot { *charge.get_or_init(count) } else { count() };
            (record.index, bytes)
        })
    }

    fn charge_against(&self, newer: &State) -> u64 {
        let bodies = self.body_index_charge(newer);
        let inodes = map_charge(&self.inodes, &newer.inodes, |_, old, new| inode_extra_bytes(old, new));
        let dentries = map_charge(&self.dentries, &newer.dentries, |(_, name), _, _| name.as_bytes().len() as u64);
        let xattrs = map_charge(&self.xattrs, &newer.xattrs, |(_, name), value, _| {
            value.len().saturating_add(name.len()) as u64
        });
        let quotas = map_charge(&self.quotas, &newer.quotas, no_extra_bytes);
        // Extents and corrections are small, and count half.
        let extents = map_charge(&self.extents, &newer.extents, no_extra_bytes) / 2;
        let corrections = map_charge(&self.corrections, &newer.corrections, no_extra_bytes) / 2;

        [bodies, inodes, dentries, xattrs, quotas, extents, corrections].into_iter().fold(0, u64::saturating_add)
    }

    /// The charge for copied runs in the index of bodies, which a comparison of the two trees would miss.
    ///
    /// Duplicating a file raises the counts of its bodies, and so copies runs of that index. After the duplicate is
    /// deleted, the trees are equal again, but no longer share those runs. So each shared extent is charged one run, up
    /// to the whole index.
    fn body_index_charge(&self, newer: &State) -> u64 {
        let shared_since =
            newer.snapshots.counters.shared_extents.saturating_sub(self.snapshots.counters.shared_extents);
        let copied_counts = shared_since.saturating_mul(RUN_ITEMS_MAX as u64).min(self.derived.bodies.len() as u64);
        copied_counts.saturating_mul(COUNT_BYTES)
    }
}

/// The charge for the differences in one map. Each differing item is charged together with the unchanged items since
/// the previous one, up to the length of a run.
///
/// `extra_bytes(key, old_value, new_value)` is the memory that an item of `old` keeps outside its run.
fn map_charge<K: Ord + Clone + Serialize, V: Clone + Eq + Serialize>(
    old: &HashedMap<K, V>,
    new: &HashedMap<K, V>,
    extra_bytes: impl Fn(&K, &V, Option<&V>) -> u64,
) -> u64 {
    let mut total = 0_u64;
    let mut after_previous = Unbounded;
    for (key, old_value, new_value) in old.diff(new, None) {
        let items = old.range((after_previous, Included(key))).take(RUN_ITEMS_MAX).count() as u64;
        let extra = old_value.map_or(0, |old_value| extra_bytes(key, old_value, new_value));
        total = total.saturating_add(items.saturating_mul(ITEM_BYTES)).saturating_add(extra);
        after_previous = Excluded(key);
    }
    total
}

fn no_extra_bytes<K, V>(_key: &K, _old: &V, _new: Option<&V>) -> u64 {
    0
}

/// The memory that a changed inode keeps outside its run.
///
/// A name that was created and removed between the two trees is in neither, but has copied a run of the directory's
/// entries. So each removal is charged one run, up to the size of the directory.
fn inode_extra_bytes(old: &Inode, new: Option<&Inode>) -> u64 {
    // `cookie_next` rises with each added name, and never falls.
    let removals = |inode: &Inode| inode.cookie_next().saturating_sub(inode.entries());
    let removed_since = new.map_or(0, removals).saturating_sub(removals(old));
    let copied_entries = removed_since.saturating_mul(RUN_ITEMS_MAX as u64).min(old.entries());
    copied_entries.saturating_mul(ITEM_BYTES / 2).saturating_add(old.target_bytes() as u64)
}
