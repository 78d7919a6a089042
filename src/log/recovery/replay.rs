//! Rebuilds the [`Index`] from the rows of all segments, oldest first. Later records override earlier ones.
//!
//! From the purge point to the last entry, no entry may be missing. If a Raft snapshot covers a missing entry, the
//! purge point moves up to that snapshot. Otherwise the entry is fetched from another node. If neither is possible, the
//! log does not open.

use std::collections::BTreeMap;
use std::ops::{Range, RangeInclusive};

use super::super::disk::Disk;
use super::super::entry::{Body, Entry, EntryId};
use super::super::error::StorageError;
use super::super::segment::Segment;
use super::controls::{index_after, later};
use crate::memory::index::{BodyPosition, Index};
use crate::segment::format::{KEEPS_NOTHING, Position, RecordKind, RecordedState, SealRow};
use crate::segment::scan::{Gap, Scan, gap_damage};
use crate::snapshots::file::newest_snapshot;

/// Fetches committed entries of a range, with their bodies, from other nodes. May return fewer entries, or none.
pub type FetchEntries<'a> = dyn Fn(Range<u64>) -> Vec<Entry> + 'a;

struct LocatedEntry {
    id: EntryId,
    position: Position,
}

#[derive(Default)]
pub struct Replay {
    /// By log index. Includes purged entries, because files may still use their bodies.
    entries: BTreeMap<u64, LocatedEntry>,
    /// The newest import of each log index.
    imports: BTreeMap<u64, Position>,
    /// The records that later records have truncated or replaced.
    dead: Vec<Position>,
    /// The error to report if entries stay missing.
    first_damage: Option<StorageError>,
}

pub struct SalvagedIndex {
    pub index: Index,
    /// The purge point and the last entry of `index`.
    pub recorded: RecordedState,
    /// From the first missing entry to the last entry that was found after it. `None`: no entry follows a missing one.
    pub unusable: Option<RangeInclusive<u64>>,
}

impl Replay {
    /// Lost entries may still be replaced, so such damage is only remembered. But nothing can replace a control record,
    /// so its loss is an error.
    pub(crate) fn check_corrupt_gaps(
        &mut self,
        segment: &Segment,
        scan: &Scan,
        gaps: &[Gap],
    ) -> Result<(), StorageError> {
        for gap in gaps {
            let record_before = scan.records[..gap.records_before].last();
            let controls_before_gap = record_before.map_or(0, |record| record.header.controls);
            let held_control_record = controls_before_gap != gap.controls_before_next;
            let error = gap_damage(segment, scan, gap);
            if held_control_record {
                return Err(error);
            }
            self.first_damage.get_or_insert(error);
        }
        Ok(())
    }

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
                RecordKind::Truncate if row.id.index == KEEPS_NOTHING => self.truncate(0),
                RecordKind::Truncate => self.truncate(row.id.index + 1),
                // Records of the other kinds have no rows.
                _ => {}
            }
        }
    }

    /// If the damaged record was not found at all, the copy is simply added.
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

    fn truncate(&mut self, index: u64) {
        if self.entries.last_key_value().is_some_and(|(last, _)| *last >= index) {
            let removed = self.entries.split_off(&index);
            self.dead.extend(removed.into_values().map(|entry| entry.position));
        }
    }

    /// Fetch the missing entries that no Raft snapshot covers, and return those that were added.
    pub fn fetch_missing(
        &mut self,
        disk: &dyn Disk,
        recorded: &RecordedState,
        fetch: &FetchEntries,
    ) -> Result<Vec<Entry>, StorageError> {
        let mut missing = self.missing(recorded);
        // Finding the newest valid snapshot reads its whole file, so that is done only if needed.
        if !missing.is_empty() {
            let first_uncovered = index_after(newest_snapshot(disk)?);
            missing.retain(|range| range.end > first_uncovered);
        }

        let mut added = Vec::new();
        for range in missing {
            // Fetch the neighbours on both sides too, to compare them with this log.
            let fetched = fetch(range.start.saturating_sub(1)..range.end + 1);
            if self.contradicts(&fetched) {
                tracing::error!(
                    index = range.start,
                    "cannot repair the log: another node has different entries beside the damage"
                );
                continue;
            }

            let has_body = |entry: &Entry| matches!(entry.body, Body::Bytes(_));
            for entry in fetched.into_iter().filter(|entry| range.contains(&entry.id.index) && has_body(entry)) {
                self.add_fetched(&entry);
                added.push(entry);
            }
        }
        Ok(added)
    }

    pub(crate) fn add_fetched(&mut self, entry: &Entry) {
        tracing::warn!(index = entry.id.index, "the record of an entry is damaged; fetched a copy from another node");
        self.entries.insert(entry.id.index, LocatedEntry { id: entry.id, position: Position::unwritten(entry) });
    }

    /// Whether one of these entries differs from the entry in this log. The two logs may then also differ where this
    /// log's entries are missing.
    fn contradicts(&self, fetched: &[Entry]) -> bool {
        fetched.iter().any(|entry| self.has_other_entry_than(entry.id))
    }

    fn has_other_entry_than(&self, id: EntryId) -> bool {
        self.entries.get(&id.index).is_some_and(|known| known.id != id)
    }

    /// The ranges of missing entries between the purge point and the last entry, in order.
    fn missing(&self, recorded: &RecordedState) -> Vec<Range<u64>> {
        let mut expected = index_after(recorded.purged);
        // `BTreeMap::range` would panic on a reversed range.
        let next = index_after(recorded.last).max(expected);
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

    /// If entries are missing, move the purge point in `recorded` up to the snapshot that covers them, and return this
    /// new purge point. An error if no snapshot does.
    pub(crate) fn purge_missing(
        &self,
        disk: &dyn Disk,
        recorded: &mut RecordedState,
    ) -> Result<Option<EntryId>, StorageError> {
        // A snapshot that covers the last missing entry covers all earlier ones too.
        let Some(last_missing) = self.missing(recorded).last().map(|range| range.end - 1) else { return Ok(None) };
        let snapshot = self.covering_snapshot(disk, last_missing)?;
        recorded.purged = Some(snapshot);
        // If the snapshot is ahead of the log, no entry is left, and the log continues after the snapshot.
        recorded.last = later(recorded.last, Some(snapshot));
        Ok(Some(snapshot))
    }

    /// Build the index of the entries after `snapshot`, up to the first missing entry.
    pub(crate) fn into_salvaged_index(self, snapshot: Option<EntryId>) -> SalvagedIndex {
        let mut recorded = RecordedState { purged: snapshot, last: snapshot, ..RecordedState::default() };

        // If the log has another entry at the snapshot's index, its later entries do not continue the snapshot.
        if snapshot.is_some_and(|last| self.has_other_entry_than(last)) {
            return SalvagedIndex { index: self.into_index(&recorded), recorded, unusable: None };
        }

        let mut next = index_after(snapshot);
        while let Some(entry) = self.entries.get(&next) {
            recorded.last = Some(entry.id);
            next += 1;
        }
        let unusable = self.entries.range(next..).next_back().map(|(last, _)| next..=*last);
        SalvagedIndex { index: self.into_index(&recorded), recorded, unusable }
    }

    fn covering_snapshot(&self, disk: &dyn Disk, index: u64) -> Result<EntryId, StorageError> {
        let damage = self.first_damage.as_ref();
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

    /// Entries after the last entry in `recorded`, such as the unusable ones of a salvaged log, are left out.
    pub(crate) fn into_index(self, recorded: &RecordedState) -> Index {
        let mut index = Index::default();
        let first = index_after(recorded.purged);
        let next = index_after(recorded.last);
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
