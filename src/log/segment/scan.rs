//! Finds the records of a segment, even if parts of the file are damaged.
//!
//! The last segment has no Seal record yet, and that of an older segment may be damaged. A *scan* then walks from
//! header to header. If a header is damaged, the scan tries each following multiple of 64 bytes until it finds a valid
//! header. The scan only reports what it finds. Recovery decides whether a [`Gap`] is corruption or a torn write.

use std::collections::BTreeSet;

use super::format::{
    HEADER_BYTES, Position, RECORD_ALIGN, RecordHeader, RecordKind, decode_record, has_record_magic, is_body_intact,
    unverified_position,
};
use super::{PIECE_BYTES, Segment};
use crate::error::StorageError;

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
    pub at: u64,
    pub records_before: usize,
    /// The number of control records in the segment up to the end of the gap.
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

#[derive(Default)]
pub struct Scan {
    pub records: Vec<ScannedRecord>,
    pub gaps: Vec<Gap>,
    /// The end of the last record in `records`, or the start of the Seal record if there is one.
    pub end: u64,
    pub ending: Ending,
    /// The end of the Seal record or torn record that begins at `end`. Equals `end` if there is neither, or if the torn
    /// record's length does not fit in the segment.
    pub used_end: u64,
    /// The largest [`RecordHeader::durable`] of all records: the segment was certainly synced up to this offset.
    pub durable: u64,
    /// The offsets of the pieces that the disk cannot read. They count as damaged.
    pub unreadable: BTreeSet<u64>,
}

impl Scan {
    pub fn is_unreadable(&self, at: u64) -> bool {
        self.unreadable.contains(&(at - at % PIECE_BYTES))
    }

    pub fn records_around(&self, gap: &Gap) -> (&[ScannedRecord], &[ScannedRecord]) {
        self.records.split_at(gap.records_before)
    }

    pub fn last_entry_before(&self, gap: &Gap) -> Option<&ScannedRecord> {
        self.records[..gap.records_before].iter().rfind(|record| record.header.kind == RecordKind::Entry)
    }
}

/// Find all records of a segment. The scan stops at a Seal record. Without one, it searches the rest of the file, and
/// so also finds all unreadable pieces behind the last record.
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

/// The next valid record from `scan.end` on. A range that it skips is added to `scan.gaps`.
fn next_record(window: &mut Window<'_>, scan: &mut Scan) -> Result<Option<ScannedRecord>, StorageError> {
    if let Some(record) = window.record(scan.end)? {
        return Ok(Some(record));
    }
    let Some(next) = window.search(scan.end + RECORD_ALIGN)? else { return Ok(None) };
    // The count in a header includes its own record.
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

    fn record(&mut self, offset: u64) -> Result<Option<ScannedRecord>, StorageError> {
        let segment = &self.segment.header;
        // The checksum of a header covers the whole head, whose length only the header gives.
        let Some(header_bytes) = self.get(offset, HEADER_BYTES as u64)? else { return Ok(None) };
        let Some(position) = unverified_position(segment, offset as u32, header_bytes) else { return Ok(None) };
        let Some(head) = self.get(offset, position.head_bytes() as u64)? else { return Ok(None) };
        Ok(decode_record(segment, offset as u32, head).map(|header| ScannedRecord { header, position }))
    }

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
