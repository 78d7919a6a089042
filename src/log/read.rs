//! Reads log entries and their *bodies*, the file data that follows an entry's command. Recent ones come from the
//! cache, and the others from the log's files, the *segments*, with all checksums verified.
//!
//! A read has two steps. Under the lock of [`Memory`], it looks up where the data is. Then it reads the disk without
//! that lock, so that appends do not wait. The data may therefore vanish between the steps: an entry may be *purged*
//! (removed from the beginning of the Raft log), and a body that no file uses may be *reclaimed* (its space is freed).
//! For example, a reader finds the position of body 41, a reclaim punches a hole there, and the reader gets zeros with
//! wrong checksums. So a failed read is reported as damage only if the data was neither purged nor reclaimed.
//!
//! A body may have a second source, an *import*: a copy that this node has fetched from a peer, for example to repair
//! damage, and has stored without its entry. A read tries the entry's own record first, and falls back on the import.
//!
//! The [`Index`](super::memory::index::Index) knows all positions. `slot` gives the position of an entry of the Raft
//! log. `body` gives the position of an import, or of the body of a purged entry.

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
}

impl BodySource {
    fn body_bytes(&self) -> u32 {
        match self {
            BodySource::Memory(bytes) => bytes.len() as u32,
            BodySource::Disk(_, body) => body.position.body_bytes,
        }
    }
}

/// Whether a read of entries includes their bodies.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bodies {
    Read,
    /// Each body is returned as [`Body::Absent`], which has only its length.
    Skip,
}

impl Shared {
    /// The entries of `from..to` that the log holds. The result is cut where their commands, and their bodies if these
    /// are read, would exceed `bytes_max` bytes. The first entry is returned whatever its size.
    pub fn entries(&self, from: u64, to: u64, bytes_max: usize, bodies: Bodies) -> Result<Vec<Entry>, StorageError> {
        loop {
            let located = self.locate_entries(from, to, bytes_max, bodies)?;
            let first_located = located.first().map_or(from, |(id, _)| id.index);
            let read = |(id, source)| match bodies {
                Bodies::Read => self.read_entry(id, source),
                Bodies::Skip => read_entry_without_body(id, source),
            };
            let entries: Result<_, _> = located.into_iter().map(read).collect();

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
        bodies: Bodies,
    ) -> Result<Vec<(EntryId, EntrySource)>, StorageError> {
        let memory = self.memory.lock();
        let mut located = Vec::new();
        let mut bytes = 0usize;
        for index in from.max(memory.index.first())..to.min(memory.index.next()) {
            let Some(slot) = memory.index.slot(index) else { break };
            let Some(id) = memory.index.id(index) else { break };

            bytes += slot.position.command_bytes as usize;
            if bodies == Bodies::Read {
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
    pub(crate) fn segment_at(
        &self,
        memory: &Memory,
        position: &Position,
        index: u64,
    ) -> Result<Arc<Segment>, StorageError> {
        memory.segments.get(&position.segment).cloned().ok_or_else(|| StorageError::Damaged {
            file: self.disk.path_of(&segment_name(position.segment)),
            offset: position.offset as u64,
            index: Some(index),
            what: "the segment is missing".into(),
        })
    }

    fn read_entry(&self, id: EntryId, source: EntrySource) -> Result<Entry, StorageError> {
        let (command, body) = match source {
            EntrySource::Memory { command, body } => (command, body),
            EntrySource::Disk(segment, position) => match segment.read_entry(&position, id) {
                Ok(intact) => intact,
                Err(damaged) => self.read_with_imported_body(&segment, &position, id, damaged)?,
            },
        };
        Ok(Entry { id, command, body: Body::Bytes(body) })
    }

    /// Read an entry whose record is damaged: take the command from the record, and the body from an import. Returns
    /// `damaged`, the error of the first read, if no import matches.
    ///
    /// The record's command and *head* (its header and the checksums of its body) must still be intact. An import names
    /// only a log index, and no term, so only those checksums show that it is the body of this very entry.
    pub(crate) fn read_with_imported_body(
        &self,
        segment: &Segment,
        position: &Position,
        id: EntryId,
        damaged: StorageError,
    ) -> Result<(Bytes, Bytes), StorageError> {
        let command = segment.read_entry_command(position, id)?;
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
        let Some(import) = memory.index.body(index).filter(|body| body.kind == RecordKind::Import) else {
            return Ok(None);
        };
        let source = self.source_of(&memory, index, import)?;
        drop(memory);

        match source {
            BodySource::Memory(bytes) => Ok(Some(bytes)),
            BodySource::Disk(segment, body) => {
                segment.read_body(&body.position, body.kind, index, 0, body.position.body_bytes).map(Some)
            }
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
        let body_bytes = source.body_bytes();
        let Some(to) = offset.checked_add(length).filter(|to| *to <= body_bytes) else {
            let why = format!("bytes {offset}+{length} of the body of entry {index}, which has {body_bytes}");
            return Err(self.invalid_call(why));
        };

        let (segment, body) = match source {
            BodySource::Memory(bytes) => return Ok(bytes.slice(offset as usize..to as usize)),
            BodySource::Disk(segment, body) => (segment, body),
        };
        let damaged = match segment.read_body(&body.position, body.kind, index, offset, to) {
            Err(damaged @ StorageError::Damaged { .. }) => damaged,
            other => return other,
        };

        if let Some(import) = self.read_replacement(index, &segment, body)? {
            Ok(import.slice(offset as usize..to as usize))
        } else if self.is_reclaimed(index, &segment, body) {
            Err(StorageError::NoBody { index })
        } else {
            Err(damaged)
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
        let Some(body) = body else { return Err(StorageError::NoBody { index }) };
        self.source_of(&memory, index, body)
    }

    /// Where to read this body: from memory if it is cached or waits to be written, and otherwise from its segment.
    fn source_of(&self, memory: &Memory, index: u64, body: BodyPosition) -> Result<BodySource, StorageError> {
        let in_memory = match body.kind {
            RecordKind::Entry => memory.cache.get(index).map(|cached| &cached.body),
            RecordKind::Import => memory.imports.get(&index).map(|queued| &queued.body),
            _ => None,
        };
        match in_memory {
            Some(bytes) => Ok(BodySource::Memory(bytes.clone())),
            None => Ok(BodySource::Disk(self.segment_at(memory, &body.position, index)?, body)),
        }
    }

    /// The import that replaces this damaged body, if there is one. Only the body in an entry's record can have one.
    fn read_replacement(
        &self,
        index: u64,
        segment: &Segment,
        damaged: BodyPosition,
    ) -> Result<Option<Bytes>, StorageError> {
        if damaged.kind != RecordKind::Entry {
            return Ok(None);
        }
        Ok(self.read_import(index)?.filter(|import| can_replace(segment, &damaged.position, index, import)))
    }

    /// Whether a body that has failed its checksums was reclaimed.
    ///
    /// A reclaim removes the body from the `Index` in memory, and punches a hole in its place, but leaves the header of
    /// its record. A restart rebuilds the `Index` from the records, and so may list the body again. Then only the hole
    /// shows the reclaim.
    fn is_reclaimed(&self, index: u64, segment: &Segment, body: BodyPosition) -> bool {
        !self.has_body(index) || segment.is_hole(&body.position)
    }
}

fn read_entry_without_body(id: EntryId, source: EntrySource) -> Result<Entry, StorageError> {
    let (command, body_bytes) = match source {
        EntrySource::Memory { command, body } => (command, body.len() as u32),
        EntrySource::Disk(segment, position) => (segment.read_entry_command(&position, id)?, position.body_bytes),
    };
    Ok(Entry { id, command, body: Body::Absent(body_bytes) })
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
