//! Finds the records of a *segment*, one file of the log, even if parts of the file are damaged.
//!
//! A full segment ends with a *Seal record*, its table of contents. The last segment has none yet, and that of an older
//! segment may be damaged. A *scan* then walks from header to header: each header gives the length of its record, and
//! so the offset of the next one.
//!
//! Records begin at multiples of 64 bytes. So if a header is damaged, the scan tries each following multiple until it
//! finds a valid header. For example, with the header of entry 42 damaged, it returns the entries 41 and 43, and a
//! [`Gap`] between them. The scan only reports what it finds. Recovery decides whether a gap is corruption, or a *torn
//! write*: one that a crash has interrupted.

use std::collections::BTreeSet;

use super::format::{
    HEADER_BYTES, Position, RECORD_ALIGN, RecordHeader, RecordKind, decode_record, has_record_magic, is_body_intact,
    unverified_position,
};
use super::{PIECE_BYTES, Segment};
use crate::error::StorageError;

/// Bytes that a scan reads at a time.
const WINDOW_BYTES: u64 = 128 << 10;

/// A record with an intact header. Its command and body are not verified.
#[derive(Clone, Copy, Debug)]
pub struct ScannedRecord {
    pub header: RecordHeader,
    pub position: Position,
}

/// A damaged range that a valid record follows.
#[derive(Clone, Copy, Debug)]
pub struct Gap {
    /// The offset at which the damaged range begins.
    pub at: u64,
    /// Number of scanned records before the gap.
    pub records_before: usize,
    /// The number of *control records* (votes, truncations and the like) in the segment up to the end of the gap. Each
    /// header has such a count, so a comparison with the record before the gap shows whether the gap held one.
    pub controls_before_next: u32,
}

/// What a scan has found at [`Scan::end`].
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub enum Ending {
    /// Nothing that looks like a record of this segment.
    #[default]
    Blank,
    /// The Seal record, which is not among [`Scan::records`].
    Seal,
    /// Bytes that begin like a record of this segment, but are not a valid record.
    TornHeader,
}

/// The content of a segment.
#[derive(Default)]
pub struct Scan {
    pub records: Vec<ScannedRecord>,
    pub gaps: Vec<Gap>,
    /// The offset at which a further record would begin: the end of the last record in `records`, or the start of the
    /// Seal record if there is one.
    pub end: u64,
    pub ending: Ending,
    /// The end of the Seal record or torn record that begins at `end`. Equals `end` if there is neither, or if the torn
    /// record's length does not fit in the segment. Recovery overwrites what it removes up to here.
    pub used_end: u64,
    /// The largest [`RecordHeader::durable`] of all records: the segment was certainly synced up to this offset.
    pub durable: u64,
    /// The offsets of the *pieces*, aligned ranges of 4 KiB, that the disk cannot read. They count as damaged.
    pub unreadable: BTreeSet<u64>,
}

impl Scan {
    /// Whether the disk cannot read this position.
    pub fn is_unreadable(&self, at: u64) -> bool {
        self.unreadable.contains(&(at - at % PIECE_BYTES))
    }

    /// The records before this gap, and those after it.
    pub fn records_around(&self, gap: &Gap) -> (&[ScannedRecord], &[ScannedRecord]) {
        self.records.split_at(gap.records_before)
    }

    /// The last record of an entry before this gap.
    pub fn last_entry_before(&self, gap: &Gap) -> Option<&ScannedRecord> {
        self.records[..gap.records_before].iter().rfind(|record| record.header.kind == RecordKind::Entry)
    }
}

/// Find all records of a segment. Bodies are not verified.
///
/// The scan stops at a Seal record. Without one, it searches the rest of the file for further records, and so also
/// finds all unreadable pieces behind the last record.
pub fn scan(segment: &Segment) -> Result<Scan, StorageError> {
    let mut window = Window::new(segment);
    let start = HEADER_BYTES as u64;
    let mut scan = Scan { end: start, used_end: start, ..Scan::default() };
    while let Some(record) = next_record(&mut window, &mut scan)? {
        scan.used_end = record.position.end();
        scan.durable = scan.durable.max(record.header.durable as u64);
        if record.header.kind == RecordKind::Seal {
            scan.end = record.position.offset as u64;
            scan.ending = Ending::Seal;
            break;
        }
        scan.end = record.position.end();
        scan.records.push(record);
    }

    if scan.ending != Ending::Seal {
        detect_torn_record(&mut window, &mut scan)?;
    }
    scan.unreadable = window.unreadable;
    Ok(scan)
}

/// Update `scan.ending` and `scan.used_end` if the bytes behind the last valid record begin a torn write.
fn detect_torn_record(window: &mut Window<'_>, scan: &mut Scan) -> Result<(), StorageError> {
    let segment = &window.segment.header;
    let Some(header_bytes) = window.get(scan.end, HEADER_BYTES as u64)? else { return Ok(()) };
    if has_record_magic(segment, header_bytes) {
        scan.ending = Ending::TornHeader;
    }
    // The lengths in a torn header may be garbage. They count only if the record would fit in the segment.
    if let Some(torn) = unverified_position(segment, scan.end as u32, header_bytes) {
        scan.used_end = scan.used_end.max(torn.end());
    }
    Ok(())
}

/// The record at `scan.end`. If there is no valid one, returns the next valid record, and adds the range in between to
/// `scan.gaps`. `None`: no valid record follows.
fn next_record(window: &mut Window<'_>, scan: &mut Scan) -> Result<Option<ScannedRecord>, StorageError> {
    if let Some(record) = window.record(scan.end)? {
        return Ok(Some(record));
    }
    let Some(next) = window.search(scan.end + RECORD_ALIGN)? else { return Ok(None) };
    // The count in a header includes its own record. So if `next` is a control record, subtract it, to get the count at
    // the end of the gap.
    let controls_before_next = next.header.controls.saturating_sub(next.header.kind.is_control() as u32);
    scan.gaps.push(Gap { at: scan.end, records_before: scan.records.len(), controls_before_next });
    Ok(Some(next))
}

/// The record at `offset`, if its header is intact.
pub fn record_at(segment: &Segment, offset: u64) -> Result<Option<ScannedRecord>, StorageError> {
    Window::new(segment).record(offset)
}

/// A read buffer: the part of a segment that was read last. Unreadable pieces read as zeros.
struct Window<'a> {
    segment: &'a Segment,
    /// The offset of `bytes` in the segment.
    from: u64,
    bytes: Vec<u8>,
    unreadable: BTreeSet<u64>,
}

impl<'a> Window<'a> {
    fn new(segment: &'a Segment) -> Window<'a> {
        Window { segment, from: 0, bytes: Vec::new(), unreadable: BTreeSet::new() }
    }

    /// Bytes of the segment; `None` if they are not all within it.
    fn get(&mut self, offset: u64, bytes: u64) -> Result<Option<&[u8]>, StorageError> {
        if offset + bytes > self.segment.header.bytes {
            return Ok(None);
        }
        if offset < self.from || offset + bytes > self.from + self.bytes.len() as u64 {
            let to = (offset + bytes.max(WINDOW_BYTES)).min(self.segment.header.bytes);
            self.bytes = self.segment.read_or_zeros(offset, to, &mut self.unreadable)?;
            self.from = offset;
        }
        let start = (offset - self.from) as usize;
        Ok(Some(&self.bytes[start..start + bytes as usize]))
    }

    /// The record at `offset`, if its header is intact.
    fn record(&mut self, offset: u64) -> Result<Option<ScannedRecord>, StorageError> {
        let segment = &self.segment.header;
        // The checksum of a header also covers the table of the body's checksums, which follows the header. So read the
        // header for the length of that table, and then both together: the *head*.
        let Some(header_bytes) = self.get(offset, HEADER_BYTES as u64)? else { return Ok(None) };
        let Some(position) = unverified_position(segment, offset as u32, header_bytes) else { return Ok(None) };
        let Some(head) = self.get(offset, position.head_bytes() as u64)? else { return Ok(None) };
        Ok(decode_record(segment, offset as u32, head).map(|header| ScannedRecord { header, position }))
    }

    /// The first record with an intact header at or after `from`.
    fn search(&mut self, from: u64) -> Result<Option<ScannedRecord>, StorageError> {
        let mut offset = from;
        while offset + RECORD_ALIGN <= self.segment.header.bytes {
            if let Some(record) = self.record(offset)? {
                return Ok(Some(record));
            }
            offset += RECORD_ALIGN;
        }
        Ok(None)
    }
}

/// The error for a gap, with the index of the first missing entry if this segment shows it.
pub fn gap_damage(segment: &Segment, scan: &Scan, gap: &Gap) -> StorageError {
    let first_missing = scan.last_entry_before(gap).map(|entry| entry.header.id.index + 1);
    segment.damaged(gap.at, first_missing, "checksum mismatch in a record header")
}

/// Whether the command and the body of a record are intact.
pub fn is_intact(segment: &Segment, record: &ScannedRecord) -> Result<bool, StorageError> {
    let position = &record.position;
    let mut unreadable = BTreeSet::new();
    let head = segment.read_or_zeros(position.offset as u64, position.command_at(), &mut unreadable)?;
    let body = segment.read_or_zeros(position.body_at(), position.body_end(), &mut unreadable)?;
    if !unreadable.is_empty() || !is_body_intact(&head, &body) {
        return Ok(false);
    }
    Ok(read_command(segment, record)?.is_some())
}

/// The command of a record; `None` if it is damaged.
pub fn read_command(segment: &Segment, record: &ScannedRecord) -> Result<Option<Vec<u8>>, StorageError> {
    let from = record.position.command_at();
    let mut unreadable = BTreeSet::new();
    let command = segment.read_or_zeros(from, from + record.position.command_bytes as u64, &mut unreadable)?;
    let is_intact = unreadable.is_empty() && crc32c::crc32c(&command) == record.header.command_crc;
    Ok(is_intact.then_some(command))
}
