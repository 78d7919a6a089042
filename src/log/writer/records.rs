//! Stages the record of each [`Job`] at the end of the active segment, and keeps the writer's `rows` and `recorded` up
//! to date.

use bytes::Bytes;

use super::Writer;
use super::completion::Completion;
use crate::entry::EntryId;
use crate::error::StorageError;
use crate::memory::queue::Job;
use crate::segment::format::{
    HEADER_BYTES, KEEPS_NOTHING, NO_ID, Position, ROW_BYTES, RecordHeader, RecordKind, SealRow, encode_id,
};

impl Writer {
    /// Returns what remains to be done after the sync, if anything.
    pub(super) fn stage_job(&mut self, job: Job) -> Result<Option<Completion>, StorageError> {
        match job {
            Job::Entry { id, serial, command, body } => {
                let position = self.stage(RecordKind::Entry, id, &command, &body)?;
                self.recorded.last = Some(id);
                Ok(Some(Completion::Entry { index: id.index, serial, position }))
            }
            Job::Import { index, serial, body } => {
                let position = self.stage(RecordKind::Import, EntryId { index, ..NO_ID }, &[], &body)?;
                Ok(Some(Completion::Import { index, serial, position }))
            }
            Job::Repair { id, serial, command, body } => {
                // The log holds this entry already, so `recorded.last` does not change.
                let position = self.stage(RecordKind::Repair, id, &command, &body)?;
                Ok(Some(Completion::Entry { index: id.index, serial, position }))
            }
            Job::Vote(vote) => {
                self.stage_data(RecordKind::Vote, NO_ID, &vote)?;
                self.recorded.vote = Some(vote);
                Ok(None)
            }
            Job::Truncate { last } => {
                // `last` is stored twice: as the record's data, and as its id. Of a sealed segment, recovery reads only
                // the rows, which have the ids of records but not their data.
                let id = last.unwrap_or(EntryId { index: KEEPS_NOTHING, ..NO_ID });
                self.stage_data(RecordKind::Truncate, id, &encode_id(last))?;
                self.recorded.last = last;
                Ok(None)
            }
            Job::Purge { upto } => {
                self.stage_data(RecordKind::Purge, NO_ID, &encode_id(Some(upto)))?;
                self.recorded.purged = Some(upto);
                // If the purge leaves no entry, the log continues after `upto`.
                if self.recorded.last.is_none_or(|last| last.index <= upto.index) {
                    self.recorded.last = Some(upto);
                }
                Ok(None)
            }
            Job::Done(done) => Ok(Some(Completion::Done(done))),
        }
    }

    pub(super) fn stage_mark(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        self.stage_data(RecordKind::Mark, NO_ID, &encode_id(committed))?;
        self.recorded.committed = committed;
        Ok(())
    }

    fn stage_data(&mut self, kind: RecordKind, id: EntryId, data: &[u8]) -> Result<(), StorageError> {
        self.stage(kind, id, data, &Bytes::new()).map(drop)
    }

    fn stage(&mut self, kind: RecordKind, id: EntryId, command: &[u8], body: &Bytes) -> Result<Position, StorageError> {
        if !self.fits(&self.next_position(command, body)) {
            self.roll_over()?;
        }
        let position = self.next_position(command, body);
        if !self.fits(&position) {
            return Err(self.segment.io("write", std::io::Error::other("the record is larger than a segment")));
        }

        self.stage_at(kind, id, position, command, body);
        if kind.has_seal_row() {
            let row = SealRow { kind, id, position };
            self.segment.bounds.add(&row);
            self.rows.push(row);
        }
        Ok(position)
    }

    pub(super) fn next_position(&self, command: &[u8], body: &Bytes) -> Position {
        Position {
            segment: self.segment.header.sequence,
            offset: self.end as u32,
            command_bytes: command.len() as u32,
            body_bytes: body.len() as u32,
        }
    }

    /// Whether there is space for this record, and for the Seal record and the trailer after it.
    fn fits(&self, position: &Position) -> bool {
        // The Seal record needs the rows so far, and possibly one more for this record.
        let seal_bytes = HEADER_BYTES + (self.rows.len() + 1) * ROW_BYTES;
        let seal_end = (position.end() + seal_bytes as u64).next_multiple_of(HEADER_BYTES as u64);
        let trailer_end = seal_end + HEADER_BYTES as u64;
        trailer_end <= self.segment.header.bytes
    }

    /// The caller has made sure that the record fits.
    pub(super) fn stage_at(&mut self, kind: RecordKind, id: EntryId, position: Position, command: &[u8], body: &Bytes) {
        self.controls += kind.is_control() as u32;
        let record = RecordHeader {
            kind,
            id,
            durable: self.synced as u32,
            controls: self.controls,
            command_bytes: position.command_bytes,
            body_bytes: position.body_bytes,
            command_crc: crc32c::crc32c(command),
        };
        self.staged.push(&self.segment.header, &position, &record, command, body);
        self.end = position.end();
    }
}
