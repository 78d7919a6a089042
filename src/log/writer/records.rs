//! Encodes each change of the log as a record, at the end of the log's newest file. Each file is called a *segment*.
//!
//! A [`Job`] is a queued change of the log. Its record is only *staged* here: encoded in memory, until the next *flush*
//! writes it to the file. Staging also keeps two summaries up to date:
//!
//! * `rows` is the segment's table of contents. A full segment ends with a Seal record, which holds these rows, and a
//!   *trailer*, which points to that record. If a record would leave no space for both, it goes into a new segment.
//! * `recorded` is the vote, and the last appended, purged and committed entry. The next segment begins with a copy.
//!
//! [`crate::segment::format`] lists the kinds of records. A record that needs no entry's id has [`NO_ID`], all zeros.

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
    /// Stage the record of a job. Returns what remains to be done after the sync, if anything.
    pub(super) fn stage_job(&mut self, job: Job) -> Result<Option<Completion>, StorageError> {
        match job {
            Job::Entry { id, serial, command, body } => {
                let position = self.stage(RecordKind::Entry, id, &command, &body)?;
                self.recorded.last = Some(id);
                Ok(Some(Completion::Entry { index: id.index, serial, position }))
            }
            Job::Import { index, serial, body } => {
                // An import is a body without its entry, so it has only a log index: no term, no node and no command.
                let position = self.stage(RecordKind::Import, EntryId { index, ..NO_ID }, &[], &body)?;
                Ok(Some(Completion::Import { index, serial, position }))
            }
            Job::Repair { id, serial, command, body } => {
                // A repair is a new copy of an entry that the log holds already, so `recorded.last` does not change.
                let position = self.stage(RecordKind::Repair, id, &command, &body)?;
                Ok(Some(Completion::Entry { index: id.index, serial, position }))
            }
            Job::Vote(vote) => {
                self.stage_data(RecordKind::Vote, NO_ID, &vote)?;
                self.recorded.vote = Some(vote);
                Ok(None)
            }
            Job::Truncate { last } => {
                // `last` is stored twice: as the record's data, and as its id. Recovery needs the id for a sealed
                // segment, where it reads only the table of contents, which has the ids of records but not their data.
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

    /// Stage a *mark*: a record that names the last committed entry.
    pub(super) fn stage_mark(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        self.stage_data(RecordKind::Mark, NO_ID, &encode_id(committed))?;
        self.recorded.committed = committed;
        Ok(())
    }

    /// Stage a record that has no body, and has its data in the place of an entry's command.
    fn stage_data(&mut self, kind: RecordKind, id: EntryId, data: &[u8]) -> Result<(), StorageError> {
        self.stage(kind, id, data, &Bytes::new()).map(drop)
    }

    /// Stage one record. If the segment is full, continue in the next one.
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
            // The bounds note which entries the segment holds or truncates. They decide when it may be removed.
            self.segment.bounds.add(&row);
            self.rows.push(row);
        }
        Ok(position)
    }

    /// The position that a record with this content would get at the end of the segment.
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

    /// Encode a record for the next flush. The caller has made sure that it fits.
    pub(super) fn stage_at(&mut self, kind: RecordKind, id: EntryId, position: Position, command: &[u8], body: &Bytes) {
        // Two fields of each header help recovery to judge damage before this record. `durable`, the offset up to which
        // the segment is synced, tells damage from an interrupted write. `controls` counts the *control records*, such
        // as votes, which no peer can replace. A jump in that count shows that such a record was lost.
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
