//! Rebuilds the vote, the committed point, the purge point and the last entry from the records of one segment.
//!
//! The first record of a segment holds all four values, and later records update them. For example, a State record with
//! the last entry 40, the entries 41 and 42, and a truncation after 41 give the last entry 41. So the older segments
//! are not needed for these values.

use bytes::Bytes;

use super::super::entry::EntryId;
use super::super::error::StorageError;
use super::super::segment::Segment;
use crate::segment::format::{RecordKind, RecordedState, decode_id};
use crate::segment::scan::{ScannedRecord, read_command};

/// The state after these records, which begin with the State record of the segment.
pub fn recorded_state(segment: &Segment, records: &[ScannedRecord]) -> Result<RecordedState, StorageError> {
    let mut recorded = RecordedState::default();
    for record in records {
        match record.header.kind {
            RecordKind::Import | RecordKind::Seal => {}
            RecordKind::Entry => recorded.last = Some(record.header.id),
            // A repair is beyond the last entry only if the original record of its entry was lost.
            RecordKind::Repair => recorded.last = later(Some(record.header.id), recorded.last),
            kind => {
                let command = read_command(segment, record)?;
                let applied = match command {
                    Some(command) => apply(&mut recorded, kind, command),
                    None => None,
                };
                // A damaged mark can be skipped, because the previous mark is still true.
                if applied.is_none() && kind != RecordKind::Mark {
                    let at = record.position.command_at();
                    return Err(segment.damaged(at, None, "checksum mismatch in a control record"));
                }
            }
        }
    }
    Ok(recorded)
}

/// Update the state with the command of a record. `None`: the command cannot be decoded.
fn apply(recorded: &mut RecordedState, kind: RecordKind, bytes: Vec<u8>) -> Option<()> {
    match kind {
        RecordKind::State => *recorded = RecordedState::decode(&bytes)?,
        RecordKind::Vote => recorded.vote = Some(Bytes::from(bytes)),
        RecordKind::Mark => recorded.committed = decode_id(&bytes)?,
        RecordKind::Truncate => recorded.last = decode_id(&bytes)?,
        RecordKind::Purge => {
            recorded.purged = decode_id(&bytes)?;
            recorded.last = later(recorded.last, recorded.purged);
        }
        RecordKind::Entry | RecordKind::Import | RecordKind::Seal | RecordKind::Repair => {}
    }
    Some(())
}

/// The id with the higher index; `other` if they are equal.
pub fn later(id: Option<EntryId>, other: Option<EntryId>) -> Option<EntryId> {
    if id.map(|id| id.index) > other.map(|other| other.index) { id } else { other }
}
