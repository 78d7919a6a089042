//! Finds damage and replaces it with intact copies.
//!
//! A damaged record is never changed. An intact copy comes from a peer and is appended: a body as an Import, an entry
//! that is still in the Raft log as a Repair. A copy is accepted only if it matches what this node still knows: the id
//! of the entry, its lengths, and the checksums in the head of the damaged record if that head is intact.

use std::sync::Arc;

use bytes::Bytes;

use crate::Log;
use crate::entry::{Body, Entry, EntryId};
use crate::error::StorageError;
use crate::memory::index::BodyPosition;
use crate::memory::queue::{Done, Shared};
use crate::segment::format::{LARGE_BODY_BYTES, Position, RecordKind, corrupt_block};
use crate::segment::{ReadAhead, Segment};

/// A written record as the index describes it.
struct StoredRecord {
    segment: Arc<Segment>,
    position: Position,
    kind: RecordKind,
    /// Only for an entry of the Raft log.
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

    /// Like [`verify`](Self::verify), for callers that verify many entries in order. `ahead` is their read-ahead
    /// buffer.
    pub fn verify_with_read_ahead(&self, index: u64, ahead: &mut ReadAhead) -> Result<u64, StorageError> {
        self.shared.verify(index, ahead)
    }

    /// Whether these bytes can be the body of entry `index`: the length matches, and so do the checksums if they are
    /// readable.
    pub fn accepts_body(&self, index: u64, body: &Bytes) -> Result<bool, StorageError> {
        let stored = self.shared.stored(index)?;
        Ok(stored.last().is_none_or(|stored| stored.accepts(index, None, body)))
    }

    /// Whether this can be the entry with its index in the Raft log: id and lengths match, and so do the checksums if
    /// they are readable.
    pub fn accepts_entry(&self, entry: &Entry) -> Result<bool, StorageError> {
        let (Some(id), Body::Bytes(body)) = (self.entry_id(entry.id.index), &entry.body) else { return Ok(false) };
        let stored = self.shared.stored(id.index)?;
        let slot = stored.first().filter(|stored| stored.id == Some(entry.id));
        Ok(slot.is_some_and(|slot| {
            slot.position.command_bytes as usize == entry.command.len()
                && slot.accepts(id.index, Some(&entry.command), body)
        }))
    }

    /// Replace a damaged entry of the Raft log with an intact copy, which is readable at once and durable when `done`
    /// is called. Ignored if the entry is no longer in the log.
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
        is_command_equal && corrupt_block(&head, 0, body).is_none()
    }
}

impl Shared {
    /// The written records of this index: first the entry in the Raft log, then an imported or purged body.
    fn stored(&self, index: u64) -> Result<Vec<StoredRecord>, StorageError> {
        let memory = self.memory.lock();
        let record = |position: Position, kind, id| {
            let segment = self.segment(&memory, &position, index)?;
            Ok::<_, StorageError>(StoredRecord { segment, position, kind, id })
        };
        let mut stored = Vec::new();
        if let Some(slot) = memory.index.slot(index).filter(|slot| slot.position.is_written()) {
            stored.push(record(slot.position, RecordKind::Entry, memory.index.id(index))?);
        }
        if let Some(body) = memory.index.body(index).filter(|body| body.position.is_written()) {
            stored.push(record(body.position, body.kind, None)?);
        }
        Ok(stored)
    }

    fn verify(&self, index: u64, ahead: &mut ReadAhead) -> Result<u64, StorageError> {
        let mut bytes = 0;
        for StoredRecord { segment, position, kind, id } in self.stored(index)? {
            let verified = match (segment.verify(&position, kind, index, ahead), id) {
                (Err(damaged), Some(id)) => self.read_repaired(&segment, &position, id, damaged).map(drop),
                (Err(damaged), None) => {
                    Err(damage_or_no_body(damaged, &segment, BodyPosition { kind, position }, index))
                }
                (Ok(()), _) => Ok(()),
            };
            match verified {
                // It was repaired, purged or reclaimed during the read.
                Err(_) if !self.is_stored_at(index, &position) => {}
                verified => verified?,
            }
            bytes += position.end() - position.offset as u64;
        }
        Ok(bytes)
    }

    fn is_stored_at(&self, index: u64, position: &Position) -> bool {
        let memory = self.memory.lock();
        let in_log = memory.index.slot(index).is_some_and(|slot| slot.position == *position);
        in_log || memory.index.body(index).is_some_and(|body| body.position == *position)
    }
}

/// `NoBody` if the body was reclaimed, or else the damage.
fn damage_or_no_body(damaged: StorageError, segment: &Segment, body: BodyPosition, index: u64) -> StorageError {
    if body.position.body_bytes >= LARGE_BODY_BYTES && segment.is_hole(&body.position) {
        StorageError::NoBody { index }
    } else {
        damaged
    }
}
