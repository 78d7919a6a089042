//! The rows of a sealed segment: which entries, bodies and truncations it holds.

use std::collections::BTreeSet;

use super::Segment;
use super::format::{HEADER_BYTES, ROW_BYTES, RecordKind, SealRow};
use super::scan::{Scan, ScannedRecord, command, record_at, scan};
use crate::error::StorageError;

/// The rows of a sealed segment that are readable: from its Seal record, or if that is damaged, from its intact
/// headers.
pub fn readable_rows(segment: &Segment) -> Result<Vec<SealRow>, StorageError> {
    match read_seal(segment)? {
        Some(rows) => Ok(rows),
        None => Ok(rows_of(&scan(segment)?)),
    }
}

/// The rows of the records that a scan found.
pub fn rows_of(scan: &Scan) -> Vec<SealRow> {
    scan.records.iter().filter_map(row_of).collect()
}

fn row_of(record: &ScannedRecord) -> Option<SealRow> {
    let ScannedRecord { header, position } = *record;
    matches!(header.kind, RecordKind::Entry | RecordKind::Import | RecordKind::Truncate | RecordKind::Repair)
        .then_some(SealRow { kind: header.kind, id: header.id, position })
}

/// The rows in the Seal record; `None` if the segment is not sealed, or the trailer or the Seal record is damaged.
pub fn read_seal(segment: &Segment) -> Result<Option<Vec<SealRow>>, StorageError> {
    let Some(offset) = read_trailer(segment)? else { return Ok(None) };
    let seal = record_at(segment, offset)?.filter(|record| record.header.kind == RecordKind::Seal);
    let Some(seal) = seal else { return Ok(None) };
    let Some(rows) = command(segment, &seal)? else { return Ok(None) };
    Ok(rows.chunks(ROW_BYTES).map(|row| SealRow::decode(&segment.header, row)).collect())
}

/// The offset of the Seal record according to the trailer.
pub fn read_trailer(segment: &Segment) -> Result<Option<u64>, StorageError> {
    let bytes = segment.header.bytes;
    let trailer = segment.read_around(bytes - HEADER_BYTES as u64, bytes, &mut BTreeSet::new())?;
    let trailer = trailer.as_slice().try_into().ok();
    Ok(trailer.and_then(|trailer| segment.header.read_trailer(trailer)).map(u64::from))
}
