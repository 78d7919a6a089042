//! The state that the control records of a segment describe: votes, marks, truncations and purges.

use bytes::Bytes;

use super::super::entry::EntryId;
use super::super::error::StorageError;
use super::super::segment::Segment;
use crate::segment::format::{Kind, RecordedState, decode_id};
use crate::segment::scan::{Record, command};

/// The state after these records, which begin with the State record of the segment.
pub fn recorded_state(segment: &Segment, records: &[Record]) -> Result<RecordedState, StorageError> {
    let mut recorded = RecordedState::default();
    for record in records {
        let applied = match record.header.kind {
            Kind::Import | Kind::Seal => Some(()),
            // Its index is higher than that of the last entry only if the entry itself was lost.
            Kind::Repair => {
                recorded.last = later(Some(record.header.id), recorded.last);
                Some(())
            }
            Kind::Entry => {
                recorded.last = Some(record.header.id);
                Some(())
            }
            kind => command(segment, record)?.and_then(|bytes| apply(&mut recorded, kind, bytes)),
        };
        // Without a damaged mark, the previous one is still valid.
        if applied.is_none() && record.header.kind != Kind::Mark {
            return Err(segment.damaged(record.position.command_at(), None, "checksum mismatch in a control record"));
        }
    }
    Ok(recorded)
}

fn apply(recorded: &mut RecordedState, kind: Kind, bytes: Vec<u8>) -> Option<()> {
    match kind {
        Kind::State => *recorded = RecordedState::decode(&bytes)?,
        Kind::Vote => recorded.vote = Some(Bytes::from(bytes)),
        Kind::Mark => recorded.committed = decode_id(&bytes)?,
        Kind::Truncate => recorded.last = decode_id(&bytes)?,
        Kind::Purge => {
            recorded.purged = decode_id(&bytes)?;
            recorded.last = later(recorded.last, recorded.purged);
        }
        Kind::Entry | Kind::Import | Kind::Seal | Kind::Repair => {}
    }
    Some(())
}

/// The id with the higher index; `other` if they are equal.
pub fn later(id: Option<EntryId>, other: Option<EntryId>) -> Option<EntryId> {
    if id.map(|id| id.index) > other.map(|other| other.index) { id } else { other }
}
