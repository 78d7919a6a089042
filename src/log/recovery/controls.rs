//! Rebuilds the [`RecordedState`] from the records of one segment. Its State record holds all values, so the older
//! segments are not needed.

use bytes::Bytes;

use super::super::entry::EntryId;
use super::super::error::StorageError;
use super::super::segment::Segment;
use crate::segment::format::{RecordKind, RecordedState, Undecodable, decode_id};
use crate::segment::scan::{ScannedRecord, read_command};

/// The state after these records, which begin with the State record of the segment.
pub fn recorded_state(segment: &Segment, records: &[ScannedRecord]) -> Result<RecordedState, StorageError> {
    let mut recorded = RecordedState::default();
    for record in records {
        match record.header.kind {
            RecordKind::Import | RecordKind::Seal => {}
            RecordKind::Entry => recorded.last = Some(record.header.id),
            // Usually the repaired entry is in the middle of the log. But if the damaged record ended the log, the scan
            // may have missed it, and the copy becomes the last entry.
            RecordKind::Repair => recorded.last = later(Some(record.header.id), recorded.last),
            // A damaged mark can be skipped, because the previous one is still true.
            RecordKind::Mark => {
                if let Some(intact_data) = read_command(segment, record)?
                    && let Ok(committed) = decode_id(&intact_data)
                {
                    recorded.committed = committed;
                }
            }
            // No peer can supply a copy of a control record, so damage to one is an error.
            kind @ (RecordKind::State | RecordKind::Vote | RecordKind::Truncate | RecordKind::Purge) => {
                let applied = match read_command(segment, record)? {
                    Some(intact_data) => apply_control(&mut recorded, kind, intact_data),
                    None => Err(Undecodable),
                };
                if applied.is_err() {
                    let at = record.position.command_at();
                    return Err(segment.damaged(at, None, "checksum mismatch in a control record"));
                }
            }
        }
    }
    Ok(recorded)
}

fn apply_control(recorded: &mut RecordedState, kind: RecordKind, bytes: Vec<u8>) -> Result<(), Undecodable> {
    match kind {
        RecordKind::State => *recorded = RecordedState::decode(&bytes)?,
        RecordKind::Vote => recorded.vote = Some(Bytes::from(bytes)),
        RecordKind::Truncate => recorded.last = decode_id(&bytes)?,
        RecordKind::Purge => {
            recorded.purged = decode_id(&bytes)?;
            // If the purge leaves no entry, the log continues after the purged one.
            recorded.last = later(recorded.last, recorded.purged);
        }
        RecordKind::Entry | RecordKind::Import | RecordKind::Seal | RecordKind::Repair | RecordKind::Mark => {}
    }
    Ok(())
}

pub fn index_after(id: Option<EntryId>) -> u64 {
    id.map_or(0, |id| id.index + 1)
}

/// The id with the higher index; `other` if they are equal. `None` is lower than any id.
pub fn later(id: Option<EntryId>, other: Option<EntryId>) -> Option<EntryId> {
    if id.map(|id| id.index) > other.map(|other| other.index) { id } else { other }
}
