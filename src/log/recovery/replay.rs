//! Rebuilds the [`Index`], the positions of all entries and bodies, from the records of all segments. Also fills in
//! entries that are missing because of damage.
//!
//! A *row* describes one record: its kind, its entry id and its position. Recovery passes the rows of each segment to
//! [`Replay::apply`], oldest first. Later records override earlier ones: a truncation removes entries, a *repair* is an
//! intact copy that replaces a damaged entry, and an *import* is a body without its entry.
//!
//! The Raft log begins after the *purge point*, the last entry that was purged in favour of a Raft snapshot. From there
//! to the last entry, no entry may be missing. For example, the header of entry 42 is damaged, so the replay finds only
//! 41 and 43. If a Raft snapshot covers entry 42, the purge point moves up to that snapshot. Otherwise entry 42 is
//! fetched from another node. If neither is possible, the log does not open.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use super::super::disk::Disk;
use super::super::entry::{Body, Entry, EntryId};
use super::super::error::StorageError;
use super::super::segment::Segment;
use super::controls::later;
use crate::memory::index::{BodyPosition, Index};
use crate::segment::format::{Position, RecordKind, RecordedState, SealRow};
use crate::segment::scan::{Scan, gap_damage};
use crate::snapshots::file::newest_snapshot;

/// Fetches committed entries of a range, with their bodies, from other nodes. May return fewer entries, or none.
pub type FetchEntries<'a> = dyn Fn(Range<u64>) -> Vec<Entry> + 'a;

/// An entry and the position of its record.
struct LocatedEntry {
    id: EntryId,
    position: Position,
}

/// The entries and bodies according to the records that were applied so far.
#[derive(Default)]
pub struct Replay {
    /// By log index. Includes purged entries, because files may still use their bodies.
    entries: BTreeMap<u64, LocatedEntry>,
    /// The newest import of each log index.
    imports: BTreeMap<u64, Position>,
    /// The records that later records have truncated or replaced. The space of their bodies is freed after the start.
    dead: Vec<Position>,
    /// The first damaged range that was found. It is the error to report if entries stay missing.
    damage: Option<StorageError>,
}

/// The usable part of a damaged log.
pub struct SalvagedIndex {
    pub index: Index,
    /// The purge point and the last entry of `index`.
    pub recorded: RecordedState,
    /// From the first missing entry to the last entry that was found after it. `None`: no entry follows a missing one.
    pub unusable: Option<RangeInclusive<u64>>,
}

impl Replay {
    /// Check the *gaps* of a segment, the ranges whose record headers are damaged. Only the first `count` gaps were
    /// durable, and are checked. Later ones belong to a write that a crash has interrupted, which the caller cuts off.
    ///
    /// Lost entries may still be replaced, so such damage is only remembered. But nothing can replace a *control
    /// record*, such as a vote or a truncation, so its loss is an error. Each header counts the control records so far,
    /// and a gap held none if that number is the same on both sides of the gap.
    pub fn check_gaps(&mut self, segment: &Segment, scan: &Scan, count: usize) -> Result<(), StorageError> {
        for gap in &scan.gaps[..count] {
            let record_before = scan.records[..gap.records_before].last();
            let controls_before_gap = record_before.map_or(0, |record| record.header.controls);
            let controls_after_gap = gap.controls_before_next;
            let error = gap_damage(segment, scan, gap);
            if controls_before_gap != controls_after_gap {
                return Err(error);
            }
            self.damage.get_or_insert(error);
        }
        Ok(())
    }

    /// Apply the rows of the next segment, in order.
    pub fn apply(&mut self, rows: &[SealRow]) {
        for row in rows {
            match row.kind {
                RecordKind::Entry => {
                    // An entry replaces any older entries from its index on.
                    self.truncate(row.id.index);
                    self.entries.insert(row.id.index, LocatedEntry { id: row.id, position: row.position });
                }
                RecordKind::Repair => self.repair(row),
                RecordKind::Import => {
                    if let Some(replaced) = self.imports.insert(row.id.index, row.position) {
                        self.dead.push(replaced);
                    }
                }
                // A truncation has the id of the last entry that it keeps. If it keeps none, the index in that id is
                // `u64::MAX`, so the addition wraps to 0, and all entries are removed.
                RecordKind::Truncate => self.truncate(row.id.index.wrapping_add(1)),
                // Records of the other kinds have no rows.
                _ => {}
            }
        }
    }

    /// Apply a repair: its copy replaces the damaged record of the entry. If that record was not found at all, the copy
    /// is simply added.
    fn repair(&mut self, row: &SealRow) {
        let entry = self.entries.entry(row.id.index).or_insert(LocatedEntry { id: row.id, position: row.position });
        let was_just_added = entry.position == row.position;
        if entry.id != row.id {
            // The log holds another entry at this index, so the copy is of no use.
            self.dead.push(row.position);
        } else if !was_just_added {
            let damaged = std::mem::replace(&mut entry.position, row.position);
            self.dead.push(damaged);
        }
    }

    /// Remove the entries from `index` on.
    fn truncate(&mut self, index: u64) {
        if self.entries.last_key_value().is_some_and(|(last, _)| *last >= index) {
            let removed = self.entries.split_off(&index);
            self.dead.extend(removed.into_values().map(|entry| entry.position));
        }
    }

    /// Fetch the missing entries that no Raft snapshot covers, and return those that were added. `recorded` gives the
    /// purge point and the last entry.
    pub fn fetch_missing(
        &mut self,
        disk: &dyn Disk,
        recorded: &RecordedState,
        fetch: &FetchEntries,
    ) -> Result<Vec<Entry>, StorageError> {
        let mut missing = self.missing(recorded);
        // Finding the newest valid snapshot reads its whole file, so that is done only if needed.
        if !missing.is_empty() {
            let first_uncovered = newest_snapshot(disk)?.map_or(0, |last| last.index + 1);
            missing.retain(|range| range.end > first_uncovered);
        }

        let mut added = Vec::new();
        for range in missing {
            // Fetch the neighbours on both sides too, to compare them with this log.
            let fetched = fetch(range.start.saturating_sub(1)..range.end + 1);
            let matching = self.matching(&range, fetched);
            for entry in &matching {
                self.add_fetched(entry);
            }
            added.extend(matching);
        }
        Ok(added)
    }

    /// Add an entry from another node, which is not written here yet.
    pub fn add_fetched(&mut self, entry: &Entry) {
        tracing::warn!(index = entry.id.index, "the record of an entry is damaged; fetched a copy from another node");
        self.entries.insert(entry.id.index, LocatedEntry { id: entry.id, position: Position::unwritten(entry) });
    }

    /// The fetched entries in this range. Empty if a fetched entry beside the range differs from the entry in this log,
    /// because then the two logs may differ in the range too.
    fn matching(&self, range: &Range<u64>, fetched: Vec<Entry>) -> Vec<Entry> {
        let differs = |entry: &Entry| self.entries.get(&entry.id.index).is_some_and(|known| known.id != entry.id);
        if fetched.iter().any(differs) {
            tracing::error!(
                index = range.start,
                "cannot repair the log: another node has different entries beside the damage"
            );
            return Vec::new();
        }
        // An entry whose body was not sent cannot be written here, and stays missing.
        let has_body = |entry: &Entry| matches!(entry.body, Body::Bytes(_));
        fetched.into_iter().filter(|entry| range.contains(&entry.id.index) && has_body(entry)).collect()
    }

    /// The ranges of missing entries between the purge point and the last entry, in order.
    fn missing(&self, recorded: &RecordedState) -> Vec<Range<u64>> {
        let mut expected = recorded.purged.map_or(0, |purged| purged.index + 1);
        // `max` keeps the range `expected..next` from being reversed, on which `BTreeMap::range` would panic.
        let next = recorded.last.map_or(0, |last| last.index + 1).max(expected);
        let mut missing = Vec::new();
        // `next` is treated as present, so that entries which are missing just before it form a range too.
        let present = self.entries.range(expected..next).map(|(index, _)| *index);
        for index in present.chain([next]) {
            if expected < index {
                missing.push(expected..index);
            }
            expected = index + 1;
        }
        missing
    }

    /// Build the index. If entries are missing, the purge point in `recorded` moves up to the snapshot that covers
    /// them, and this new purge point is returned too.
    pub fn into_index(
        self,
        disk: &dyn Disk,
        recorded: &mut RecordedState,
    ) -> Result<(Index, Option<EntryId>), StorageError> {
        // A snapshot that covers the last missing entry covers all earlier ones too.
        let new_purge_point = match self.missing(recorded).last() {
            None => None,
            Some(range) => Some(self.covering_snapshot(disk, range.end - 1)?),
        };
        if new_purge_point.is_some() {
            recorded.purged = new_purge_point;
            // If the snapshot is ahead of the log, no entry is left, and the log continues after the snapshot.
            recorded.last = later(recorded.last, new_purge_point);
        }
        Ok((self.build(recorded), new_purge_point))
    }

    /// Build the index of the entries after a snapshot, up to the first missing entry. `snapshot` is the last entry
    /// that the snapshot covers.
    pub fn into_salvaged_index(self, snapshot: Option<EntryId>) -> SalvagedIndex {
        let mut recorded = RecordedState { purged: snapshot, last: snapshot, ..RecordedState::default() };

        // If the log has another entry at the snapshot's index, its later entries do not continue the snapshot.
        let differs_in_log = |last: EntryId| self.entries.get(&last.index).is_some_and(|entry| entry.id != last);
        if snapshot.is_some_and(differs_in_log) {
            return SalvagedIndex { index: self.build(&recorded), recorded, unusable: None };
        }

        let mut next = snapshot.map_or(0, |last| last.index + 1);
        while let Some(entry) = self.entries.get(&next) {
            recorded.last = Some(entry.id);
            next += 1;
        }
        let unusable = self.entries.range(next..).next_back().map(|(last, _)| next..=*last);
        SalvagedIndex { index: self.build(&recorded), recorded, unusable }
    }

    /// The last entry of a snapshot that covers the missing entry `index`; an error if there is none.
    fn covering_snapshot(&self, disk: &dyn Disk, index: u64) -> Result<EntryId, StorageError> {
        let damage = self.damage.as_ref();
        if let Some(last) = newest_snapshot(disk)?.filter(|last| last.index >= index) {
            let damage = damage.map(|damage| damage.to_string());
            tracing::warn!(index, snapshot = last.index, damage, "dropped damaged entries that a snapshot covers");
            return Ok(last);
        }

        // Prefer the error of the damaged range, which names the file and the offset.
        match damage.map(StorageError::duplicate) {
            Some(StorageError::Damaged { file, offset, index: damaged_index, what }) => {
                Err(StorageError::Damaged { file, offset, index: damaged_index.or(Some(index)), what })
            }
            _ => {
                let what = "an entry of the log is missing".into();
                Err(StorageError::Damaged { file: disk.path_of(""), offset: 0, index: Some(index), what })
            }
        }
    }

    /// Build the index for the purge point and the last entry in `recorded`. Purged entries keep only their bodies.
    /// Entries after that last entry, such as the unusable ones of a salvaged log, are left out.
    fn build(self, recorded: &RecordedState) -> Index {
        let mut index = Index::default();
        let first = recorded.purged.map_or(0, |purged| purged.index + 1);
        let next = recorded.last.map_or(0, |last| last.index + 1);
        if let Some(purged) = recorded.purged {
            index.purge(purged);
        }

        for (log_index, LocatedEntry { id, position }) in self.entries {
            if (first..next).contains(&log_index) {
                index.push(id, position);
            } else if log_index < first && position.body_bytes > 0 {
                index.set_body(log_index, BodyPosition { kind: RecordKind::Entry, position });
            }
        }

        // The imports come last, because an import replaces a purged body with the same log index. `set_body` adds the
        // replaced body to `index.dead`, so that list must be assigned first.
        index.dead = self.dead;
        for (log_index, position) in self.imports {
            index.set_body(log_index, BodyPosition { kind: RecordKind::Import, position });
        }
        index
    }
}
