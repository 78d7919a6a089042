//! The state that the control records of a segment describe: votes, marks, truncations and purges.

use bytes::Bytes;

use super::super::entry::EntryId;
use super::super::error::StorageError;
use super::super::segment::Segment;
use crate::segment::format::{RecordKind, RecordedState, decode_id};
use crate::segment::scan::{ScannedRecord, command};

/// The state after these records, which begin with the State record of the segment.
pub fn recorded_state(segment: &Segment, records: &[ScannedRecord]) -> Result<RecordedState, StorageError> {
    let mut recorded = RecordedState::default();
    for record in records {
        let applied = match record.header.kind {
            RecordKind::Import | RecordKind::Seal => Some(()),
            // Its index is higher than that of the last entry only if the entry itself was lost.
            RecordKind::Repair => {
                recorded.last = later(Some(record.header.id), recorded.last);
                Some(())
            }
            RecordKind::Entry => {
                recorded.last = Some(record.header.id);
                Some(())
            }
            kind => command(segment, record)?.and_then(|bytes| apply(&mut recorded, kind, bytes)),
        };
        // Without a damaged mark, the previous one is still valid.
        if applied.is_none() && record.header.kind != RecordKind::Mark {
            return Err(segment.damaged(record.position.command_at(), None, "checksum mismatch in a control record"));
        }
    }
    Ok(recorded)
}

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
