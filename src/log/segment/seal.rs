//! Reads the table of contents of a segment.
//!
//! When a segment is full, the writer *seals* it. It appends a Seal record, with one *row* for each record that holds
//! an entry or a body, or that truncates the log. It also writes a *trailer* in the last bytes of the file, which
//! points to the Seal record. So recovery and compaction learn the content of a segment without reading all of it.

use std::collections::BTreeSet;

use super::Segment;
use super::format::{HEADER_BYTES, ROW_BYTES, RecordKind, SealRow};
use super::scan::{Scan, ScannedRecord, read_command, record_at, scan};
use crate::error::StorageError;

/// The rows from the Seal record, or if that is damaged, from the intact headers.
pub fn readable_rows(segment: &Segment) -> Result<Vec<SealRow>, StorageError> {
    match read_seal(segment)? {
        Some(rows) => Ok(rows),
        None => Ok(rows_of(&scan(segment)?)),
    }
}

pub fn rows_of(scan: &Scan) -> Vec<SealRow> {
    scan.records.iter().filter_map(row_of).collect()
}

fn row_of(record: &ScannedRecord) -> Option<SealRow> {
    let ScannedRecord { header, position } = *record;
    header.kind.has_seal_row().then_some(SealRow { kind: header.kind, id: header.id, position })
}

/// `None` if the segment is not sealed, or the trailer or the Seal record is damaged.
pub fn read_seal(segment: &Segment) -> Result<Option<Vec<SealRow>>, StorageError> {
    let Some(offset) = read_trailer(segment)? else { return Ok(None) };
    let seal = record_at(segment, offset)?.filter(|record| record.header.kind == RecordKind::Seal);
    let Some(seal) = seal else { return Ok(None) };
    let Some(encoded_rows) = read_command(segment, &seal)? else { return Ok(None) };
    Ok(encoded_rows.chunks(ROW_BYTES).map(|row| SealRow::decode(&segment.header, row)).collect())
}

/// The offset of the Seal record according to the trailer; `None` if there is no valid trailer.
pub fn read_trailer(segment: &Segment) -> Result<Option<u64>, StorageError> {
    let end = segment.header.bytes;
    // Unreadable bytes read as zeros, which are no valid trailer.
    let mut unreadable = BTreeSet::new();
    let bytes = segment.read_or_zeros(end - HEADER_BYTES as u64, end, &mut unreadable)?;
    let Ok(trailer) = bytes.as_slice().try_into() else { return Ok(None) };
    Ok(segment.header.read_trailer(trailer).map(u64::from))
}
