//! Recovers the last *segment*, the log's newest file, at a start: separates torn writes from corruption, cuts off torn
//! writes, and makes the rest durable.
//!
//! A *torn write* is one that a crash has interrupted. It was never acknowledged, so it can be dropped. *Corruption* is
//! damage to records that were durable, and must be repaired.
//!
//! To tell them apart, each record says how far the segment was synced when the record was written. The largest of
//! these offsets is the *proven* offset. Damage before it is corruption, and damage after it is a torn write. A
//! [`Scan`] lists the records with intact headers, and each range between them whose headers are damaged, a [`Gap`].
//! For example:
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
//! Some damage may hide acknowledged records that nothing can replace: a gap that held a vote, a gap at the end of the
//! log that no other node can fill, or an end that the disk cannot read. Then the log does not open. These cases are
//! checked before the first write, so that they leave the segment unchanged.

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

/// Open the last segment, and add its records to `replay`, which rebuilds the log's index. Returns the place where the
/// writer continues. If the last entries were corrupt, also returns their copies, which were fetched from other nodes.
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

    // Fail if corruption hides a control record, such as a vote, or last entries that no other node supplies.
    replay.check_corrupt_gaps(&segment, &scan, corrupt)?;
    let fetched = fetch_lost_end(&segment, &scan, corrupt, fetch)?;

    // Cut off the torn writes, and make the unproven records before them durable.
    let torn_at = first_torn_write(&segment, &scan, proven, torn)?;
    check_end_is_readable(&segment, &scan, torn_at)?;
    prepare_for_appends(disk, &segment, &mut scan, torn_at)?;
    rewrite(&segment, proven, scan.end)?;

    // The fetched entries follow the remaining records.
    let mut tail = tail_after_records(segment, &scan, state_end)?;
    replay.apply(&tail.rows);
    for entry in &fetched {
        replay.add_fetched(entry);
        tail.recorded.last = Some(entry.id);
    }
    Ok((tail, fetched))
}

/// The gaps of the segment, by their cause.
struct Gaps<'a> {
    /// Those that begin before the proven offset.
    corrupt: &'a [Gap],
    /// All later ones.
    torn: &'a [Gap],
}

impl Gaps<'_> {
    fn split_at(scan: &Scan, proven: u64) -> Gaps<'_> {
        // A deliberate bug that the tests must find: corruption is cut off like a torn write, so acknowledged entries
        // are lost.
        if bugs::is_enabled(Bug::TruncatedDamage) {
            return Gaps { corrupt: &[], torn: &scan.gaps };
        }
        let corrupt_count = scan.gaps.iter().take_while(|gap| gap.at < proven).count();
        let (corrupt, torn) = scan.gaps.split_at(corrupt_count);
        Gaps { corrupt, torn }
    }
}

/// The end of the State record, with which every segment begins. It repeats the vote, and the last
/// appended, committed and purged entries.
fn state_record_end(segment: &Segment, scan: &Scan) -> Result<u64, StorageError> {
    match scan.records.first() {
        Some(first) if first.header.kind == RecordKind::State => Ok(first.position.end()),
        _ => Err(segment.damaged(HEADER_BYTES as u64, None, "the State record of the last segment is not readable")),
    }
}

/// What the writer needs to continue after the records of `scan`, which are all durable. Also enters these records in
/// the segment's `bounds`.
fn tail_after_records(segment: Arc<Segment>, scan: &Scan, state_end: u64) -> Result<Tail, StorageError> {
    let recorded = recorded_state(&segment, &scan.records)?;
    let rows = rows_of(scan);
    for row in &rows {
        segment.bounds.add(row);
    }

    // Each header counts the segment's control records (votes, truncations and the like), and the writer continues that
    // count. The State record is the first of them, hence the default of 1.
    let controls = scan.records.last().map_or(1, |record| record.header.controls);
    // A record that was cut off proves nothing any more, so compute the proven offset again. If that offset is before
    // `end`, the next record that the writer appends proves the rest.
    let proven = scan.records.iter().map(|record| record.header.durable as u64).fold(state_end, u64::max);
    Ok(Tail { segment, end: scan.end, proven, controls, rows, recorded })
}

/// Clear what follows the last valid record, and allocate the rest of the segment. `torn_at` is the start of the first
/// torn write, if there is one.
fn prepare_for_appends(
    disk: &dyn Disk,
    segment: &Segment,
    scan: &mut Scan,
    torn_at: Option<u64>,
) -> Result<(), StorageError> {
    zero_unreadable(segment, scan, torn_at.unwrap_or(scan.end))?;
    match torn_at {
        Some(at) => cut(disk, segment, scan, at)?,
        // The process ended after it had sealed this segment as full, and before it had created the next one.
        None if scan.ending == Ending::Seal => remove_seal(segment, scan)?,
        None => {}
    }

    // If the data directory was copied, the file may have holes where nothing was written yet. Allocate them now, so
    // that no later append finds the disk full. If it is full already, files of the log's reserve make room.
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

/// Whether a record after the gap continues the log, and so shows how many entries the gap held.
fn is_followed_by_entry(segment: &Segment, scan: &Scan, gap: &Gap) -> Result<bool, StorageError> {
    let (before, after) = scan.records_around(gap);
    let last_before = recorded_state(segment, before)?.last.map(|last| last.index);
    Ok(after.iter().any(|record| match record.header.kind {
        RecordKind::Entry => true,
        // A Repair record is the copy of a damaged entry. If its index is above that of the last entry before the gap,
        // an earlier recovery has fetched it for this gap.
        RecordKind::Repair => Some(record.header.id.index) > last_before,
        _ => false,
    }))
}

/// Fetch the entries of a gap at the end of the log. The gap is reported as damage unless other nodes have committed
/// entries that fill it exactly.
///
/// An exact fit does not prove that the gap held the fetched entries: it may have held different entries of the same
/// length. That is harmless. Only one entry is committed at each index, so the lost entries were then never committed.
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
        // That node has not sent its entry at this index. Only a committed entry is the same on all nodes.
        None => committed.is_none_or(|committed| ours.index > committed),
    }
}

/// Whether a gap held a single record that was a *copy* of earlier data. Then no new entry is lost. An Import record is
/// the copy of an entry's body, and a Repair record that of a whole entry.
///
/// The header at the start of the gap is damaged, so no single field is reliable. The fields are trusted only if they
/// all agree: the kind is that of a copy, the index is that of an earlier entry, and the lengths fill the gap exactly.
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

/// The start of the first torn write, if there is one: the first damaged header, command or body from `proven` on.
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

/// An error if the disk cannot read the end of the log. A disk loses data in *pieces*, aligned ranges of 4 KiB.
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
