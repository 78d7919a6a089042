//! The last segment: separates torn writes from corruption, cuts off the former, and makes the rest durable.
//!
//! Everything before the *proven* position was durable according to the records of the segment. Damage before it is
//! corruption, damage after it is a torn write.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::disk::Disk;
use super::super::entry::{Body, Entry};
use super::super::error::StorageError;
use super::super::segment::{PIECE_BYTES, Segment};
use super::super::space::{allocate, delete_spare_of, retry_when_full};
use super::super::writer::Tail;
use super::controls::{later, recorded_state};
use super::cut::{cut, remove_seal, rewrite, zero_unreadable};
use super::replay::{FetchEntries, Replay};
use crate::segment::format::{HEADER_BYTES, Position, RecordKind, get_u32, get_u64};
use crate::segment::scan::{Gap, Scan, ScannedRecord, gap_damage, is_intact, scan};
use crate::segment::seal::rows_of;
use keelfs_base::bugs::{self, Bug};

/// Open the last segment. Also returns copies of the damaged entries at its end, which were fetched from other nodes.
pub fn open_tail(
    disk: &dyn Disk,
    segment: Arc<Segment>,
    replay: &mut Replay,
    fetch: &FetchEntries,
) -> Result<(Tail, Vec<Entry>), StorageError> {
    let mut scan = scan(&segment)?;
    let Some(state) = scan.records.first().filter(|record| record.header.kind == RecordKind::State).copied() else {
        return Err(segment.damaged(HEADER_BYTES as u64, None, "the State record of the last segment is not readable"));
    };
    let proven = scan.durable.max(state.position.end());
    let corrupt_gaps = if bugs::is_enabled(Bug::TruncatedDamage) {
        0
    } else {
        scan.gaps.iter().take_while(|gap| gap.at < proven).count()
    };
    replay.note_gaps(&segment, &scan, corrupt_gaps)?;
    let fetched = fetch_lost_end(&segment, &scan, corrupt_gaps, fetch)?;
    let torn = first_torn(&segment, &scan, proven, corrupt_gaps)?;
    check_end_is_readable(&segment, &scan, torn)?;
    zero_unreadable(&segment, &scan, torn.unwrap_or(scan.end))?;
    match torn {
        Some(at) => cut(disk, &segment, &mut scan, at)?,
        None if scan.sealed => remove_seal(&segment, &mut scan)?,
        None => {}
    }
    // If the data directory was copied, the file may have holes where nothing was written yet. They must not fail later
    // writes.
    retry_when_full(&|| delete_spare_of(disk), || allocate(&*segment.file, segment.header.bytes))
        .map_err(|e| segment.io("allocate", e))?;
    rewrite(&segment, proven, scan.end)?;
    let mut recorded = recorded_state(&segment, &scan.records)?;
    let rows = rows_of(&scan);
    rows.iter().for_each(|row| segment.bounds.add(row));
    replay.apply(&rows);
    for entry in &fetched {
        replay.add_fetched(entry);
        recorded.last = Some(entry.id);
    }
    let controls = scan.records.last().map_or(1, |record| record.header.controls);
    let marked = scan.records.iter().map(|record| record.header.durable as u64).max().unwrap_or(0);
    Ok((Tail { segment, end: scan.end, marked: marked.max(state.position.end()), controls, rows, recorded }, fetched))
}

/// Fetch the entries of corrupt gaps that no entry follows. A later entry would show how many are missing. Without one,
/// this log cannot tell whether acknowledged entries were lost, so other nodes must have them.
fn fetch_lost_end(
    segment: &Segment,
    scan: &Scan,
    corrupt_gaps: usize,
    fetch: &FetchEntries,
) -> Result<Vec<Entry>, StorageError> {
    let mut fetched = Vec::new();
    for gap in &scan.gaps[..corrupt_gaps] {
        let (before, after) = scan.records.split_at(gap.records_before);
        let last = recorded_state(segment, before)?.last.map(|last| last.index);
        let is_later_entry = |record: &ScannedRecord| match record.header.kind {
            RecordKind::Entry => true,
            // A copy that an earlier recovery fetched.
            RecordKind::Repair => Some(record.header.id.index) > last,
            _ => false,
        };
        if !after.iter().any(is_later_entry) && !was_copy(segment, scan, gap)? {
            let entries = fetch_gap(segment, scan, gap, fetch)?;
            fetched.extend(entries.ok_or_else(|| gap_damage(segment, scan, gap))?);
        }
    }
    Ok(fetched)
}

/// Fetch the entries of a gap at the end of the log. `None` if other nodes have no committed entries that fill the gap
/// exactly. If this log held different entries with the same length, they were never committed, so nothing is lost.
fn fetch_gap(
    segment: &Segment,
    scan: &Scan,
    gap: &Gap,
    fetch: &FetchEntries,
) -> Result<Option<Vec<Entry>>, StorageError> {
    let (before, after) = scan.records.split_at(gap.records_before);
    let moves_end = |record: &ScannedRecord| matches!(record.header.kind, RecordKind::Truncate | RecordKind::Purge);
    let Some(end) = after.first().filter(|_| !after.iter().any(moves_end)).map(|record| record.position.offset) else {
        return Ok(None);
    };
    let recorded = recorded_state(segment, before)?;
    let committed = later(recorded.committed, recorded.purged).map(|id| id.index);
    let (mut last, mut at, mut entries) = (recorded.last, gap.at as u32, Vec::new());
    while at < end {
        let next = last.map_or(0, |last| last.index + 1);
        let fetched = fetch(next.saturating_sub(1)..next + 2);
        // Both logs must be equal up to here.
        let is_same_log = last.is_none_or(|last| match fetched.iter().find(|entry| entry.id.index == last.index) {
            Some(neighbour) => neighbour.id == last,
            None => Some(last.index) <= committed,
        });
        let is_next = |entry: &Entry| entry.id.index == next && matches!(entry.body, Body::Bytes(_));
        let Some(entry) = fetched.into_iter().find(is_next).filter(|_| is_same_log) else { return Ok(None) };
        let position = Position { segment: segment.header.sequence, offset: at, ..Position::unwritten(&entry) };
        (last, at) = (Some(entry.id), position.end() as u32);
        entries.push(entry);
    }
    Ok((at == end).then_some(entries))
}

/// Whether a gap was a single import or repair of an earlier entry. Its damaged header counts as proof if four fields
/// agree: the kind, the index, and the two lengths, which must fill the gap exactly.
fn was_copy(segment: &Segment, scan: &Scan, gap: &Gap) -> Result<bool, StorageError> {
    let head = segment.read_around(gap.at, gap.at + HEADER_BYTES as u64, &mut BTreeSet::new())?;
    let position = Position {
        segment: segment.header.sequence,
        offset: gap.at as u32,
        command_bytes: get_u32(&head, 44),
        body_bytes: get_u32(&head, 48),
    };
    let is_copy = [RecordKind::Import, RecordKind::Repair].iter().any(|kind| head[8] == *kind as u8);
    let last = scan.records[..gap.records_before].iter().rev().find(|record| record.header.kind == RecordKind::Entry);
    let is_earlier_entry = last.is_some_and(|last| get_u64(&head, 32) <= last.header.id.index);
    let next = scan.records.get(gap.records_before).map(|record| record.position.offset as u64);
    Ok(is_copy && is_earlier_entry && next == Some(position.end()))
}

/// The start of the first torn write, if there is one.
fn first_torn(segment: &Segment, scan: &Scan, proven: u64, corrupt_gaps: usize) -> Result<Option<u64>, StorageError> {
    let gap = scan.gaps.get(corrupt_gaps).map(|gap| gap.at).or(scan.torn.then_some(scan.end));
    let unproven = scan.records.iter().filter(|record| record.position.offset as u64 >= proven);
    for record in unproven.take_while(|record| gap.is_none_or(|gap| (record.position.offset as u64) < gap)) {
        if !is_intact(segment, record)? {
            return Ok(Some(record.position.offset as u64));
        }
    }
    Ok(gap)
}

/// An error if the log ends in a part that the disk cannot read, because that part may have held acknowledged records.
/// Also if the cut would be within an unreadable piece, because the records before it in the same piece could not be
/// kept.
fn check_end_is_readable(segment: &Segment, scan: &Scan, torn: Option<u64>) -> Result<(), StorageError> {
    let is_within_unreadable = |at: &u64| !at.is_multiple_of(PIECE_BYTES) && scan.is_unreadable(*at);
    let unreadable_end = Some(scan.end).filter(|end| scan.is_unreadable(*end));
    match torn.filter(is_within_unreadable).or(unreadable_end) {
        Some(at) => Err(segment.damaged(at, None, "the disk cannot read the end of the log")),
        None => Ok(()),
    }
}
