//! Reads entries and their bodies: recent ones from the cache, and the others from the segments, with all checksums
//! verified.
//!
//! A read looks up the position under the lock of [`Memory`], and reads the disk without that lock, so that appends do
//! not wait. Meanwhile the entry may be purged, or a reclaim may punch a hole in the place of the body. So a failed
//! read is reported as damage only if the data was neither purged nor reclaimed.
//!
//! A read tries the entry's own record first, and falls back on an import.

use std::sync::Arc;

use bytes::Bytes;

use super::entry::{Body, Entry, EntryId};
use super::error::StorageError;
use super::memory::index::BodyPosition;
use super::memory::queue::{Memory, Shared};
use super::segment::format::{Position, RecordKind, is_body_intact};
use super::segment::{Segment, segment_name};

enum EntrySource {
    Memory { command: Bytes, body: Bytes },
    Disk(Arc<Segment>, Position),
}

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

#[derive(Clone, Copy, PartialEq, Eq)]
pub enum Bodies {
    Read,
    Skip,
}

impl Shared {
    pub fn entries(&self, from: u64, to: u64, bytes_max: usize, bodies: Bodies) -> Result<Vec<Entry>, StorageError> {
        loop {
            let located = self.locate_entries(from, to, bytes_max, bodies)?;
            let first_located = located.first().map_or(from, |(id, _)| id.index);
            let read = |(id, source)| match bodies {
                Bodies::Read => self.read_entry(id, source),
                Bodies::Skip => read_entry_without_body(id, source),
            };
            let entries: Result<_, _> = located.into_iter().map(read).collect();

            // The first entries may have been purged and reclaimed meanwhile. Then the next round begins at the first
            // entry that is left.
            let was_purged = entries.is_err() && self.memory.lock().index.first() > first_located;
            if !was_purged {
                return entries;
            }
        }
    }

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

    /// `index` is only for the error.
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
    /// `damaged` if no import matches.
    ///
    /// The record's command and head must still be intact. An import names no term, so only the checksums in the head
    /// show that it is the body of this very entry.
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

    pub fn body_length(&self, index: u64) -> Option<u32> {
        let memory = self.memory.lock();
        // An empty body counts as no body.
        let in_log = memory.index.slot(index).map(|slot| slot.position.body_bytes).filter(|length| *length > 0);
        in_log.or_else(|| memory.index.body(index).map(|body| body.position.body_bytes))
    }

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

    pub fn cached_body(&self, index: u64, offset: u32, length: u32) -> Option<Bytes> {
        let BodySource::Memory(bytes) = self.locate_body(index).ok()? else { return None };
        let range = offset as usize..offset.checked_add(length)? as usize;
        (range.end <= bytes.len()).then(|| bytes.slice(range))
    }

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

    /// The import that replaces this damaged body, if there is one.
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

    /// Whether a body that has failed its checksums was reclaimed. After a restart, the index may list a reclaimed body
    /// again. Then only the hole shows the reclaim.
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
