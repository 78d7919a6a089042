//! Rebuilds the index from the records of all segments, and fills in entries that are missing because of damage.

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

/// What the records say so far.
#[derive(Default)]
pub struct Replay {
    entries: BTreeMap<u64, LocatedEntry>,
    imports: BTreeMap<u64, Position>,
    dead: Vec<Position>,
    /// The first damage, which is reported if no snapshot covers it.
    damage: Option<StorageError>,
}

impl Replay {
    /// Remember the damage of the first `count` gaps of a segment. An error if a control record was lost in one of
    /// them.
    pub fn note_gaps(&mut self, segment: &Segment, scan: &Scan, count: usize) -> Result<(), StorageError> {
        for gap in &scan.gaps[..count] {
            let before = gap.records_before.checked_sub(1).map_or(0, |i| scan.records[i].header.controls);
            let error = gap_damage(segment, scan, gap);
            if before != gap.controls_before_next {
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
                    self.truncate(row.id.index);
                    self.entries.insert(row.id.index, LocatedEntry { id: row.id, position: row.position });
                }
                RecordKind::Repair => self.repair(row),
                RecordKind::Import => self.dead.extend(self.imports.insert(row.id.index, row.position)),
                RecordKind::Truncate => self.truncate(row.id.index.wrapping_add(1)),
                _ => {}
            }
        }
    }

    /// The copy replaces the damaged record of the entry, which the scan may not have found.
    fn repair(&mut self, row: &SealRow) {
        let entry = self.entries.entry(row.id.index).or_insert(LocatedEntry { id: row.id, position: row.position });
        match entry.id == row.id {
            true if entry.position == row.position => {}
            true => self.dead.push(std::mem::replace(&mut entry.position, row.position)),
            false => self.dead.push(row.position),
        }
    }

    fn truncate(&mut self, index: u64) {
        if self.entries.last_key_value().is_some_and(|(last, _)| *last >= index) {
            self.dead.extend(self.entries.split_off(&index).into_values().map(|entry| entry.position));
        }
    }

    /// Fetch the missing entries that no snapshot covers. Returns those that were added.
    pub fn fetch_missing(
        &mut self,
        disk: &dyn Disk,
        recorded: &RecordedState,
        fetch: &FetchEntries,
    ) -> Result<Vec<Entry>, StorageError> {
        let mut missing = self.missing(recorded);
        if !missing.is_empty() {
            let covered = newest_snapshot(disk)?.map_or(0, |last| last.index + 1);
            missing.retain(|range| range.end > covered);
        }
        let mut added = Vec::new();
        for range in missing {
            // With the neighbours on both sides, for comparison.
            let fetched = fetch(range.start.saturating_sub(1)..range.end + 1);
            let matching = self.matching(&range, fetched);
            matching.iter().for_each(|entry| self.add_fetched(entry));
            added.extend(matching);
        }
        Ok(added)
    }

    /// Add an entry that is not written here yet.
    pub fn add_fetched(&mut self, entry: &Entry) {
        tracing::warn!(index = entry.id.index, "the record of an entry is damaged; fetched a copy from another node");
        self.entries.insert(entry.id.index, LocatedEntry { id: entry.id, position: Position::unwritten(entry) });
    }

    /// The fetched entries in this range. None if an entry beside the range differs from the one here, because then the
    /// two logs may differ in the range too.
    fn matching(&self, range: &Range<u64>, fetched: Vec<Entry>) -> Vec<Entry> {
        let differs = |entry: &Entry| self.entries.get(&entry.id.index).is_some_and(|known| known.id != entry.id);
        if fetched.iter().any(differs) {
            tracing::error!(
                index = range.start,
                "cannot repair the log: another node has different entries beside the damage"
            );
            return Vec::new();
        }
        let has_body = |entry: &Entry| matches!(entry.body, Body::Bytes(_));
        fetched.into_iter().filter(|entry| range.contains(&entry.id.index) && has_body(entry)).collect()
    }

    /// The ranges of missing entries between the purge point and the last entry, in order.
    fn missing(&self, recorded: &RecordedState) -> Vec<Range<u64>> {
        let mut expected = recorded.purged.map_or(0, |purged| purged.index + 1);
        let next = recorded.last.map_or(0, |last| last.index + 1).max(expected);
        let mut missing = Vec::new();
        for index in self.entries.range(expected..next).map(|(index, _)| *index).chain([next]) {
            if expected < index {
                missing.push(expected..index);
            }
            expected = index + 1;
        }
        missing
    }

    /// Build the index. If entries are missing, the purge point moves up to the snapshot that covers them, and is
    /// returned too.
    pub fn into_index(
        self,
        disk: &dyn Disk,
        recorded: &mut RecordedState,
    ) -> Result<(Index, Option<EntryId>), StorageError> {
        let moved = match self.missing(recorded).last() {
            None => None,
            Some(range) => Some(self.covering_snapshot(disk, range.end - 1)?),
        };
        if moved.is_some() {
            recorded.purged = moved;
            recorded.last = later(recorded.last, moved);
        }
        Ok((self.build(recorded), moved))
    }

    /// Build the index of the entries that follow this snapshot without a gap. Also returns the range of the others.
    pub fn into_salvaged_index(self, snapshot: Option<EntryId>) -> (Index, RecordedState, Option<RangeInclusive<u64>>) {
        let mut recorded = RecordedState { purged: snapshot, last: snapshot, ..RecordedState::default() };
        let contradicts = |last: EntryId| self.entries.get(&last.index).is_some_and(|entry| entry.id != last);
        if snapshot.is_some_and(contradicts) {
            return (self.build(&recorded), recorded, None);
        }
        let mut next = snapshot.map_or(0, |last| last.index + 1);
        while let Some(entry) = self.entries.get(&next) {
            recorded.last = Some(entry.id);
            next += 1;
        }
        let unusable = self.entries.range(next..).next_back().map(|(last, _)| next..=*last);
        (self.build(&recorded), recorded, unusable)
    }

    /// The last entry of a snapshot that covers the missing entry `index`; an error if there is none.
    fn covering_snapshot(&self, disk: &dyn Disk, index: u64) -> Result<EntryId, StorageError> {
        let damage = self.damage.as_ref();
        if let Some(last) = newest_snapshot(disk)?.filter(|last| last.index >= index) {
            let damage = damage.map(|damage| damage.to_string());
            tracing::warn!(index, snapshot = last.index, damage, "dropped damaged entries that a snapshot covers");
            return Ok(last);
        }
        match damage.map(StorageError::again) {
            Some(StorageError::Damaged { file, offset, index: known, what }) => {
                Err(StorageError::Damaged { file, offset, index: known.or(Some(index)), what })
            }
            _ => {
                let what = "an entry of the log is missing".into();
                Err(StorageError::Damaged { file: disk.path_of(""), offset: 0, index: Some(index), what })
            }
        }
    }

    fn build(self, recorded: &RecordedState) -> Index {
        let mut index = Index::default();
        let first = recorded.purged.map_or(0, |purged| purged.index + 1);
        let next = recorded.last.map_or(0, |last| last.index + 1);
        if let Some(purged) = recorded.purged {
            index.purge(purged);
        }
        for (at, LocatedEntry { id, position }) in self.entries {
            match at {
                _ if at < first && position.body_bytes > 0 => {
                    index.set_body(at, BodyPosition { kind: RecordKind::Entry, position })
                }
                _ if at >= first && at < next => index.push(id, position),
                _ => {}
            }
        }
        index.dead = self.dead;
        for (at, position) in self.imports {
            index.set_body(at, BodyPosition { kind: RecordKind::Import, position });
        }
        index
    }
}
