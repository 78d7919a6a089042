//! Recovers the last segment: separates torn writes from corruption, cuts off torn writes, and makes the rest durable.
//!
//! The *proven* offset is the largest that any record names as synced. Damage before it is corruption, and damage after
//! it is a torn write. For example:
//!
//! ```text
//! entry 41 │ gap │ entry 43 │ entry 44 │ entry 45 with a wrong body │ entry 46
//!                           ▲ proven
//! ```
//!
//! The gap is corruption: entry 42 was durable, so a Raft snapshot or another node must replace it. Entry 45 is a torn
//! write, and is cut off together with entry 46. Entry 44 is intact, but may exist only in the page cache, so it is
//! written again and synced.
//!
//! The cases in which the log does not open are checked before the first write, so that they leave the segment
//! unchanged.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::super::disk::Disk;
use super::super::entry::{Body, Entry, EntryId};
use super::super::error::StorageError;
use super::super::segment::{PIECE_BYTES, Segment};
use super::super::space::{allocate, delete_spare_in_recovery, retry_when_full};
use super::super::writer::Tail;
use super::controls::{index_after, later, recorded_state};
use super::cut::{cut, remove_seal, rewrite, zero_unreadable};
use super::replay::{FetchEntries, Replay};
use crate::segment::format::{HEADER_BYTES, Position, RecordKind, get_u32, get_u64};
use crate::segment::scan::{Ending, Gap, Scan, ScannedRecord, gap_damage, is_intact, scan};
use crate::segment::seal::rows_of;
use keelfs_base::bugs::{self, Bug};

/// Open the last segment, and add its records to `replay`. If the last entries were corrupt, also returns their copies
/// from other nodes.
pub fn open_tail(
    disk: &dyn Disk,
    segment: Arc<Segment>,
    replay: &mut Replay,
    fetch: &FetchEntries,
) -> Result<(Tail, Vec<Entry>), StorageError> {
    let mut scan = scan(&segment)?;
    let state_end = state_record_end(&segment, &scan)?;
    // The State record was synced before the segment got its name.
    let proven = scan.durable.max(state_end);
    let Gaps { corrupt, torn } = Gaps::split_at(&scan, proven);

    replay.check_corrupt_gaps(&segment, &scan, corrupt)?;
    let fetched = fetch_lost_end(&segment, &scan, corrupt, fetch)?;

    let torn_at = first_torn_write(&segment, &scan, proven, torn)?;
    check_end_is_readable(&segment, &scan, torn_at)?;
    prepare_for_appends(disk, &segment, &mut scan, torn_at)?;
    rewrite(&segment, proven, scan.end)?;

    let mut tail = tail_after_records(segment, &scan, state_end)?;
    replay.apply(&tail.rows);
    for entry in &fetched {
        replay.add_fetched(entry);
        tail.recorded.last = Some(entry.id);
    }
    Ok((tail, fetched))
}

struct Gaps<'a> {
    corrupt: &'a [Gap],
    torn: &'a [Gap],
}

impl Gaps<'_> {
    fn split_at(scan: &Scan, proven: u64) -> Gaps<'_> {
        if bugs::is_enabled(Bug::TruncatedDamage) {
            return Gaps { corrupt: &[], torn: &scan.gaps };
        }
        let corrupt_count = scan.gaps.iter().take_while(|gap| gap.at < proven).count();
        let (corrupt, torn) = scan.gaps.split_at(corrupt_count);
        Gaps { corrupt, torn }
    }
}

fn state_record_end(segment: &Segment, scan: &Scan) -> Result<u64, StorageError> {
    match scan.records.first() {
        Some(first) if first.header.kind == RecordKind::State => Ok(first.position.end()),
        _ => Err(segment.damaged(HEADER_BYTES as u64, None, "the State record of the last segment is not readable")),
    }
}

/// The records of `scan` must all be durable. Also enters them in the segment's `bounds`.
fn tail_after_records(segment: Arc<Segment>, scan: &Scan, state_end: u64) -> Result<Tail, StorageError> {
    let recorded = recorded_state(&segment, &scan.records)?;
    let rows = rows_of(scan);
    for row in &rows {
        segment.bounds.add(row);
    }

    // The State record is the first control record, hence the default of 1.
    let controls = scan.records.last().map_or(1, |record| record.header.controls);
    // A record that was cut off proves nothing any more, so compute the proven offset again. If that offset is before
    // `end`, the next record that the writer appends proves the rest.
    let proven = scan.records.iter().map(|record| record.header.durable as u64).fold(state_end, u64::max);
    Ok(Tail { segment, end: scan.end, proven, controls, rows, recorded })
}

/// Clear what follows the last valid record, and allocate the rest of the segment.
fn prepare_for_appends(
    disk: &dyn Disk,
    segment: &Segment,
    scan: &mut Scan,
    torn_at: Option<u64>,
) -> Result<(), StorageError> {
    zero_unreadable(segment, scan, torn_at.unwrap_or(scan.end))?;
    match torn_at {
        Some(at) => cut(disk, segment, scan, at)?,
        // The process ended after it had sealed this segment, and before it had created the next one.
        None if scan.ending == Ending::Seal => remove_seal(segment, scan)?,
        None => {}
    }

    // If the data directory was copied, the file may have holes where nothing was written yet. Allocate them now, so
    // that no later append finds the disk full.
    retry_when_full(&|| delete_spare_in_recovery(disk), || allocate(&*segment.file, segment.header.bytes))
        .map_err(|e| segment.io("allocate", e))
}

/// Fetch the entries of the corrupt gaps at the end of the log.
///
/// If an entry follows a gap, its index shows which entries are missing, and `Replay` replaces them later. At the end
/// of the log, nothing shows that. Acknowledged entries may be lost there, so it is an error unless other nodes supply
/// entries that fill the gap.
fn fetch_lost_end(
    segment: &Segment,
    scan: &Scan,
    corrupt_gaps: &[Gap],
    fetch: &FetchEntries,
) -> Result<Vec<Entry>, StorageError> {
    let mut fetched = Vec::new();
    for gap in corrupt_gaps {
        if is_followed_by_entry(segment, scan, gap)? || held_only_a_copy(segment, scan, gap)? {
            continue;
        }
        fetched.extend(fetch_gap(segment, scan, gap, fetch)?);
    }
    Ok(fetched)
}

fn is_followed_by_entry(segment: &Segment, scan: &Scan, gap: &Gap) -> Result<bool, StorageError> {
    let (before, after) = scan.records_around(gap);
    let last_before = recorded_state(segment, before)?.last.map(|last| last.index);
    Ok(after.iter().any(|record| match record.header.kind {
        RecordKind::Entry => true,
        // If the index is above that of the last entry before the gap, an earlier recovery has fetched the copy for
        // this gap.
        RecordKind::Repair => Some(record.header.id.index) > last_before,
        _ => false,
    }))
}

/// The gap is reported as damage unless other nodes have committed entries that fill it exactly.
///
/// The gap may have held different entries of the same length. That is harmless. Only one entry is committed at each
/// index, so the lost entries were then never committed.
fn fetch_gap(segment: &Segment, scan: &Scan, gap: &Gap, fetch: &FetchEntries) -> Result<Vec<Entry>, StorageError> {
    let damage = || gap_damage(segment, scan, gap);
    let (before, after) = scan.records_around(gap);
    let gap_end = after.first().ok_or_else(damage)?.position.offset;
    // The fetched entries become the end of the log, which is wrong if a later record has moved that end.
    let moves_end = |record: &ScannedRecord| matches!(record.header.kind, RecordKind::Truncate | RecordKind::Purge);
    if after.iter().any(moves_end) {
        return Err(damage());
    }

    let recorded = recorded_state(segment, before)?;
    // Only committed entries are purged.
    let committed = later(recorded.committed, recorded.purged).map(|id| id.index);

    // Lay the fetched entries out as the writer would have, until they reach the end of the gap.
    let mut entries = Vec::new();
    let mut last = recorded.last;
    let mut at = gap.at as u32;
    while at < gap_end {
        let entry = fetch_successor(last, committed, fetch).ok_or_else(damage)?;
        let position = Position { segment: segment.header.sequence, offset: at, ..Position::unwritten(&entry) };
        last = Some(entry.id);
        at = position.end() as u32;
        entries.push(entry);
    }
    if at == gap_end { Ok(entries) } else { Err(damage()) }
}

/// Fetch the entry that follows `last`, with its body. `None` if other nodes do not supply it, or if their log may
/// differ from this log up to `last`. `committed` is the last index that this log knows to be committed.
fn fetch_successor(last: Option<EntryId>, committed: Option<u64>, fetch: &FetchEntries) -> Option<Entry> {
    let next = index_after(last);
    // The range has one more index on each side of `next`. The entry before is compared with `last`. The index after is
    // needed because `fetch` does not wait for the last entry of a range.
    let fetched = fetch(next.saturating_sub(1)..next + 2);

    if last.is_some_and(|last| may_differ_at(last, committed, &fetched)) {
        return None;
    }
    fetched.into_iter().find(|entry| entry.id.index == next && matches!(entry.body, Body::Bytes(_)))
}

/// Whether the node that has sent `fetched` may have another entry than `ours` at that index.
fn may_differ_at(ours: EntryId, committed: Option<u64>, fetched: &[Entry]) -> bool {
    match fetched.iter().find(|entry| entry.id.index == ours.index) {
        Some(theirs) => theirs.id != ours,
        // Only a committed entry is the same on all nodes.
        None => committed.is_none_or(|committed| ours.index > committed),
    }
}

/// Whether a gap held a single Import or Repair record. Then no new entry is lost.
///
/// The header at the start of the gap is damaged, so its fields are trusted only if they all agree.
fn held_only_a_copy(segment: &Segment, scan: &Scan, gap: &Gap) -> Result<bool, StorageError> {
    // The header cannot be decoded, so its fields are read by their offsets in `segment::format`.
    let head = segment.read_or_zeros(gap.at, gap.at + HEADER_BYTES as u64, &mut BTreeSet::new())?;
    let kind = head[8];
    let index = get_u64(&head, 32);
    let position = Position {
        segment: segment.header.sequence,
        offset: gap.at as u32,
        command_bytes: get_u32(&head, 44),
        body_bytes: get_u32(&head, 48),
    };

    let is_copy = kind == RecordKind::Import as u8 || kind == RecordKind::Repair as u8;
    let is_of_earlier_entry = scan.last_entry_before(gap).is_some_and(|last| index <= last.header.id.index);
    let gap_end = scan.records.get(gap.records_before).map(|record| record.position.offset as u64);
    let fills_gap = gap_end == Some(position.end());
    Ok(is_copy && is_of_earlier_entry && fills_gap)
}

/// The offset of the first damaged header, command or body from `proven` on.
fn first_torn_write(
    segment: &Segment,
    scan: &Scan,
    proven: u64,
    torn_gaps: &[Gap],
) -> Result<Option<u64>, StorageError> {
    let torn_header_at = match torn_gaps.first() {
        Some(gap) => Some(gap.at),
        None if scan.ending == Ending::TornHeader => Some(scan.end),
        None => None,
    };

    // The scan has verified only headers. An earlier record may have a torn command or body.
    for record in scan.records.iter().filter(|record| record.position.offset as u64 >= proven) {
        let offset = record.position.offset as u64;
        if torn_header_at.is_some_and(|at| offset >= at) {
            break;
        }
        if !is_intact(segment, record)? {
            return Ok(Some(offset));
        }
    }
    Ok(torn_header_at)
}

fn check_end_is_readable(segment: &Segment, scan: &Scan, torn_at: Option<u64>) -> Result<(), StorageError> {
    let unreadable_at = match torn_at {
        // The cut would be in the middle of an unreadable piece. Such a piece can only be overwritten as a whole, which
        // would also remove the records before the cut.
        Some(at) if !at.is_multiple_of(PIECE_BYTES) && scan.is_unreadable(at) => at,
        // An unreadable piece behind the last valid record may have held acknowledged records. Their headers may also
        // have proven that what now looks like a torn write was durable. So this is an error with any `torn_at`.
        _ if scan.is_unreadable(scan.end) => scan.end,
        _ => return Ok(()),
    };
    Err(segment.damaged(unreadable_at, None, "the disk cannot read the end of the log"))
}
