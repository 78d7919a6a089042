//! Reads entries and bodies: recent ones from the cache, others from their segments, with all checksums verified.
//!
//! A read has two steps. Under the lock of [`Memory`], it looks up where the data is. Then it reads the disk without
//! that lock, so that appends do not wait. The data may therefore vanish between the steps: an entry may be *purged*
//! (removed from the beginning of the Raft log), and a body that no file uses may be *reclaimed* (its space is freed).
//! For example, a reader finds the position of body 41, a reclaim punches a hole there, and the reader gets zeros with
//! wrong checksums. So a failed read is reported as damage only if the data was neither purged nor reclaimed.
//!
//! The [`Index`](super::memory::index::Index) lists bodies in two places. Each entry of the Raft log has a *slot*, with
//! the position of its record. A separate map has the bodies of purged entries, and the *imports*: bodies in records of
//! their own, without their entries. To repair a damaged body, a node imports an intact copy from a peer. So an entry
//! can have both a slot and an import. A read then tries the entry's own record first, and falls back on the import.

use std::sync::Arc;

use bytes::Bytes;

use super::entry::{Body, Entry, EntryId};
use super::error::StorageError;
use super::memory::index::BodyPosition;
use super::memory::queue::{Memory, Shared};
use super::segment::format::{Position, RecordKind, is_body_intact};
use super::segment::{Segment, segment_name};

/// Where an entry is read from.
enum EntrySource {
    Memory { command: Bytes, body: Bytes },
    Disk(Arc<Segment>, Position),
}

/// Where a body is read from.
enum BodySource {
    Memory(Bytes),
    Disk(Arc<Segment>, BodyPosition),
    /// The body is not stored.
    None,
}

impl Shared {
    /// The entries of `from..to` that the log holds. The result is cut where their commands, and their bodies if these
    /// are read, would exceed `bytes_max` bytes. The first entry is returned whatever its size.
    pub fn entries(&self, from: u64, to: u64, bytes_max: usize, with_bodies: bool) -> Result<Vec<Entry>, StorageError> {
        loop {
            let located = self.locate_entries(from, to, bytes_max, with_bodies)?;
            let first_located = located.first().map_or(from, |(id, _)| id.index);
            let entries: Result<_, _> =
                located.into_iter().map(|(id, source)| self.read_entry(id, source, with_bodies)).collect();

            // The read may have failed because its first entries were purged and reclaimed meanwhile. Then the next
            // round begins at the first entry that is left.
            let was_purged = entries.is_err() && self.memory.lock().index.first() > first_located;
            if !was_purged {
                return entries;
            }
        }
    }

    /// Select the entries of `from..to` that fit in `bytes_max`, but at least one, and find where each is stored.
    fn locate_entries(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
        with_bodies: bool,
    ) -> Result<Vec<(EntryId, EntrySource)>, StorageError> {
        let memory = self.memory.lock();
        let mut located = Vec::new();
        let mut bytes = 0usize;
        for index in from.max(memory.index.first())..to.min(memory.index.next()) {
            let Some(slot) = memory.index.slot(index) else { break };
            let Some(id) = memory.index.id(index) else { break };

            bytes += slot.position.command_bytes as usize;
            if with_bodies {
                bytes += slot.position.body_bytes as usize;
            }
            if bytes > bytes_max && !located.is_empty() {
                break;
            }

            let source = match memory.cache.get(index) {
                Some(cached) => EntrySource::Memory { command: cached.command.clone(), body: cached.body.clone() },
                None => EntrySource::Disk(self.segment_at(&memory, &slot.position, index)?, slot.position),
            };
            located.push((id, source));
        }
        Ok(located)
    }

    /// The segment that holds the record at `position`. `index` is only for the error.
    pub fn segment_at(&self, memory: &Memory, position: &Position, index: u64) -> Result<Arc<Segment>, StorageError> {
        memory.segments.get(&position.segment).cloned().ok_or_else(|| StorageError::Damaged {
            file: self.disk.path_of(&segment_name(position.segment)),
            offset: position.offset as u64,
            index: Some(index),
            what: "the segment is missing".into(),
        })
    }

    fn read_entry(&self, id: EntryId, source: EntrySource, with_body: bool) -> Result<Entry, StorageError> {
        match source {
            EntrySource::Memory { command, body } => {
                let body = if with_body { Body::Bytes(body) } else { Body::Absent(body.len() as u32) };
                Ok(Entry { id, command, body })
            }
            EntrySource::Disk(segment, position) => {
                let (command, body) = match segment.read_record(&position, RecordKind::Entry, id, with_body) {
                    Err(damaged) if with_body => self.read_with_imported_body(&segment, &position, id, damaged)?,
                    other => other?,
                };
                let body = if with_body { Body::Bytes(body) } else { Body::Absent(position.body_bytes) };
                Ok(Entry { id, command, body })
            }
        }
    }

    /// Return the command of an entry together with its imported body, after the read of the entry's whole record has
    /// failed with the error `damaged`. The record's command and *head* (its header and the checksums of its body) must
    /// still be intact. An import names only a log index, and no term, so only those checksums show that it is the body
    /// of this very entry. Returns `damaged` if there is no import that matches them.
    pub fn read_with_imported_body(
        &self,
        segment: &Segment,
        position: &Position,
        id: EntryId,
        damaged: StorageError,
    ) -> Result<(Bytes, Bytes), StorageError> {
        // `read_record` does not return the head, so a second read fetches the head for its checksums.
        let with_body = false;
        let (command, _) = segment.read_record(position, RecordKind::Entry, id, with_body)?;
        let head = segment.read_head(position, RecordKind::Entry, id.index)?;
        match self.read_import(id.index)? {
            Some(body) if body.len() == position.body_bytes as usize && is_body_intact(&head, &body) => {
                Ok((command, body))
            }
            _ => Err(damaged),
        }
    }

    /// The whole imported body of this entry; `None` if there is no import.
    fn read_import(&self, index: u64) -> Result<Option<Bytes>, StorageError> {
        let memory = self.memory.lock();
        let source = match memory.index.body(index) {
            Some(body) if body.kind == RecordKind::Import => self.source_of(&memory, index, body)?,
            _ => BodySource::None,
        };
        drop(memory);

        match source {
            BodySource::Memory(bytes) => Ok(Some(bytes)),
            BodySource::Disk(segment, body) => {
                segment.read_body(&body.position, body.kind, index, 0, body.position.body_bytes).map(Some)
            }
            BodySource::None => Ok(None),
        }
    }

    pub fn has_body(&self, index: u64) -> bool {
        self.body_length(index).is_some()
    }

    /// The length of the body of this entry, whether the entry is in the Raft log, purged, or its body imported. `None`
    /// if no body is stored.
    pub fn body_length(&self, index: u64) -> Option<u32> {
        let memory = self.memory.lock();
        // An empty body counts as no body.
        let in_log = memory.index.slot(index).map(|slot| slot.position.body_bytes).filter(|length| *length > 0);
        in_log.or_else(|| memory.index.body(index).map(|body| body.position.body_bytes))
    }

    /// Read `length` bytes at `offset` of the body of entry `index`.
    pub fn read_body(&self, index: u64, offset: u32, length: u32) -> Result<Bytes, StorageError> {
        let source = self.locate_body(index)?;
        let body_bytes = match &source {
            BodySource::Memory(bytes) => bytes.len() as u32,
            BodySource::Disk(_, body) => body.position.body_bytes,
            BodySource::None => return Err(StorageError::NoBody { index }),
        };
        let Some(to) = offset.checked_add(length).filter(|to| *to <= body_bytes) else {
            let why = format!("bytes {offset}+{length} of the body of entry {index}, which has {body_bytes}");
            return Err(self.invalid_call(why));
        };

        match source {
            BodySource::Disk(segment, body) => match segment.read_body(&body.position, body.kind, index, offset, to) {
                Err(damaged @ StorageError::Damaged { .. }) => {
                    self.read_damaged_body(index, &segment, body, damaged, offset, to)
                }
                other => other,
            },
            BodySource::Memory(bytes) => Ok(bytes.slice(offset as usize..to as usize)),
            BodySource::None => Err(StorageError::NoBody { index }),
        }
    }

    /// Like [`read_body`](Self::read_body), but `None` unless these bytes are in memory.
    pub fn cached_body(&self, index: u64, offset: u32, length: u32) -> Option<Bytes> {
        let BodySource::Memory(bytes) = self.locate_body(index).ok()? else { return None };
        let range = offset as usize..offset.checked_add(length)? as usize;
        (range.end <= bytes.len()).then(|| bytes.slice(range))
    }

    /// Find the body with this log index. If the Raft log holds that entry with a body that is not empty, this body is
    /// used. In all other cases, the map of purged and imported bodies is searched.
    fn locate_body(&self, index: u64) -> Result<BodySource, StorageError> {
        let memory = self.memory.lock();
        let body = match memory.index.slot(index) {
            Some(slot) if slot.position.body_bytes > 0 => {
                Some(BodyPosition { kind: RecordKind::Entry, position: slot.position })
            }
            _ => memory.index.body(index),
        };
        match body {
            Some(body) => self.source_of(&memory, index, body),
            None => Ok(BodySource::None),
        }
    }

    /// Where to read this body: from memory if it is cached or waits to be written, and otherwise from its segment.
    fn source_of(&self, memory: &Memory, index: u64, body: BodyPosition) -> Result<BodySource, StorageError> {
        if body.kind == RecordKind::Entry
            && let Some(cached) = memory.cache.get(index)
        {
            return Ok(BodySource::Memory(cached.body.clone()));
        }
        if body.kind == RecordKind::Import
            && let Some(queued) = memory.imports.get(&index)
        {
            return Ok(BodySource::Memory(queued.body.clone()));
        }
        Ok(BodySource::Disk(self.segment_at(memory, &body.position, index)?, body))
    }

    /// Handle a body whose read has failed with the error `damaged`. Returns bytes `from..to` of an imported copy if
    /// there is one, `NoBody` if the body was reclaimed, and otherwise `damaged`.
    fn read_damaged_body(
        &self,
        index: u64,
        segment: &Segment,
        body: BodyPosition,
        damaged: StorageError,
        from: u32,
        to: u32,
    ) -> Result<Bytes, StorageError> {
        if body.kind == RecordKind::Entry
            && let Some(import) = self.read_import(index)?
            && can_replace(segment, &body.position, index, &import)
        {
            return Ok(import.slice(from as usize..to as usize));
        }

        // A reclaim removes the body from the `Index` in memory, and punches a hole in its place, but leaves the header
        // of its record. A restart rebuilds the `Index` from the records, and so may list the body again. Then only the
        // hole shows the reclaim.
        let is_reclaimed = !self.has_body(index) || segment.is_hole(&body.position);
        Err(if is_reclaimed { StorageError::NoBody { index } } else { damaged })
    }
}

/// Whether an imported body can replace the damaged body of the entry at `position`.
fn can_replace(segment: &Segment, position: &Position, index: u64, import: &[u8]) -> bool {
    if import.len() != position.body_bytes as usize {
        return false;
    }
    match segment.read_head(position, RecordKind::Entry, index) {
        Ok(head) => is_body_intact(&head, import),
        // The entry's checksums are lost too, so the import's own checksums have to suffice.
        Err(_) => true,
    }
}
