//! Finds damage and replaces it with intact copies.
//!
//! A damaged record is never changed. The copy is appended to the log: a body alone as an import, and a whole entry
//! that is still in the Raft log as a Repair record. So while an entry is in the Raft log, its index can have two
//! records: the entry's own, and an import. A purged entry has one record: the import, or else the original.
//!
//! A copy is accepted only if it matches what this node still knows: the id of the entry, its lengths, and, if the head
//! of the damaged record is intact, its checksums.

use std::sync::Arc;

use bytes::Bytes;

use crate::Log;
use crate::entry::{Body, Entry, EntryId};
use crate::error::StorageError;
use crate::memory::queue::{Done, Shared};
use crate::segment::format::{Position, RecordKind, is_body_intact};
use crate::segment::{ReadAhead, Segment};

struct StoredRecord {
    segment: Arc<Segment>,
    position: Position,
    kind: RecordKind,
    /// `None` for a purged or imported body.
    id: Option<EntryId>,
}

impl Log {
    /// The smallest index, from `from` on, for which an entry or a body is stored.
    pub fn next_stored(&self, from: u64) -> Option<u64> {
        self.shared.memory.lock().index.next_stored(from)
    }

    /// Read all stored records of entry `index` from the disk, bypassing the page cache, and verify them. Returns their
    /// size in bytes; records that are not written yet do not count. Damage that an intact copy replaces is not an
    /// error.
    pub fn verify(&self, index: u64) -> Result<u64, StorageError> {
        self.verify_with_read_ahead(index, &mut ReadAhead::default())
    }

    /// Like [`verify`](Self::verify), for callers that verify many entries in order.
    pub fn verify_with_read_ahead(&self, index: u64, ahead: &mut ReadAhead) -> Result<u64, StorageError> {
        self.shared.verify(index, ahead)
    }

    /// Whether these bytes can be the body of entry `index`. If this node has no record of that index, any body is
    /// accepted.
    pub fn accepts_body(&self, index: u64, body: &Bytes) -> Result<bool, StorageError> {
        let records = self.shared.stored_records(index)?;
        // If there are both an entry and an import, the import decides. It is always the committed body, whereas the
        // entry may be one that was never committed.
        Ok(records.last().is_none_or(|record| record.accepts(index, None, body)))
    }

    /// Whether `entry` is a copy of the entry that the Raft log holds at the same index.
    pub fn accepts_entry(&self, entry: &Entry) -> Result<bool, StorageError> {
        let index = entry.id.index;
        if self.entry_id(index).is_none() {
            return Ok(false);
        }
        let Body::Bytes(body) = &entry.body else { return Ok(false) };
        let records = self.shared.stored_records(index)?;
        let Some(record) = records.first().filter(|record| record.id == Some(entry.id)) else { return Ok(false) };

        let has_command_length = record.position.command_bytes as usize == entry.command.len();
        Ok(has_command_length && record.accepts(index, Some(&entry.command), body))
    }

    /// Replace a damaged entry of the Raft log with an intact copy, which is readable at once and durable when `done`
    /// is called. Ignored if the entry is no longer in the log, or is not written yet.
    pub fn repair_entry(&self, entry: Entry, done: Done) {
        self.shared.submit(done, |memory| {
            let index = entry.id.index;
            let is_written = memory.index.slot(index).is_some_and(|slot| slot.position.is_written());
            if is_written && memory.index.id(index) == Some(entry.id) {
                memory.repair(entry);
            }
            Ok(())
        });
    }
}

impl StoredRecord {
    fn accepts(&self, index: u64, command: Option<&Bytes>, body: &Bytes) -> bool {
        if self.position.body_bytes as usize != body.len() {
            return false;
        }
        // If the head is damaged too, there are no checksums to compare.
        let Ok(head) = self.segment.read_head(&self.position, self.kind, index) else { return true };
        let command_crc = self.segment.command_crc(&self.position, &head);
        let is_command_equal = command.is_none_or(|command| command_crc == Some(crc32c::crc32c(command)));
        is_command_equal && is_body_intact(&head, body)
    }
}

impl Shared {
    /// The written records of this index: first the entry in the Raft log, then an imported or purged body.
    fn stored_records(&self, index: u64) -> Result<Vec<StoredRecord>, StorageError> {
        let memory = self.memory.lock();
        let mut records = Vec::new();
        if let Some(slot) = memory.index.slot(index).filter(|slot| slot.position.is_written()) {
            let segment = self.segment_at(&memory, &slot.position, index)?;
            let id = memory.index.id(index);
            records.push(StoredRecord { segment, position: slot.position, kind: RecordKind::Entry, id });
        }
        if let Some(body) = memory.index.body(index).filter(|body| body.position.is_written()) {
            let segment = self.segment_at(&memory, &body.position, index)?;
            records.push(StoredRecord { segment, position: body.position, kind: body.kind, id: None });
        }
        Ok(records)
    }

    fn verify(&self, index: u64, ahead: &mut ReadAhead) -> Result<u64, StorageError> {
        let mut bytes = 0;
        for record in self.stored_records(index)? {
            let verified = self.verify_record(&record, index, ahead);
            // The read held no lock. Its error does not count if the record was replaced or freed meanwhile.
            if let Err(error) = verified
                && self.is_stored_at(index, &record.position)
            {
                return Err(error);
            }
            bytes += record.position.record_bytes();
        }
        Ok(bytes)
    }

    fn verify_record(&self, record: &StoredRecord, index: u64, ahead: &mut ReadAhead) -> Result<(), StorageError> {
        let StoredRecord { segment, position, kind, id } = record;
        let Err(damaged) = segment.verify(position, *kind, index, ahead) else { return Ok(()) };
        match id {
            // An entry of the Raft log counts as intact if an import replaces its damaged body.
            Some(id) => self.read_with_imported_body(segment, position, *id, damaged).map(drop),
            None if segment.is_hole(position) => Err(StorageError::NoBody { index }),
            None => Err(damaged),
        }
    }

    fn is_stored_at(&self, index: u64, position: &Position) -> bool {
        let memory = self.memory.lock();
        let in_log = memory.index.slot(index).is_some_and(|slot| slot.position == *position);
        in_log || memory.index.body(index).is_some_and(|body| body.position == *position)
    }
}
