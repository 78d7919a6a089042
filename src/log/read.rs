//! Reads entries and bodies: recent ones from the cache, others from their segments, with all checksums verified. The
//! lock is not held while the disk is read.

use std::sync::Arc;

use bytes::Bytes;

use super::entry::{Body, Entry, EntryId};
use super::error::StorageError;
use super::memory::index::BodyPosition;
use super::memory::queue::{Memory, Shared};
use super::segment::format::{LARGE_BODY_BYTES, Position, RecordKind, corrupt_block};
use super::segment::{Segment, segment_name};

/// The source of an entry.
enum EntrySource {
    Memory(Bytes, Bytes),
    Disk(Arc<Segment>, Position),
}

/// The source of a body.
enum BodySource {
    Memory(Bytes),
    Disk(Arc<Segment>, BodyPosition),
    None,
}

impl Shared {
    pub fn entries(&self, from: u64, to: u64, bytes_max: usize, bodies: bool) -> Result<Vec<Entry>, StorageError> {
        loop {
            let plan = self.plan(from, to, bytes_max, bodies)?;
            let planned_from = plan.first().map_or(from, |(id, _)| id.index);
            let read: Result<_, _> = plan.into_iter().map(|(id, source)| self.read_entry(id, source, bodies)).collect();
            // The entry was purged and reclaimed during the read. The rest of the range is still available.
            let was_purged = read.is_err() && self.memory.lock().index.first() > planned_from;
            if !was_purged {
                return read;
            }
        }
    }

    fn plan(
        &self,
        from: u64,
        to: u64,
        bytes_max: usize,
        bodies: bool,
    ) -> Result<Vec<(EntryId, EntrySource)>, StorageError> {
        let memory = self.memory.lock();
        let mut plan = Vec::new();
        let mut bytes = 0usize;
        for index in from.max(memory.index.first())..to.min(memory.index.next()) {
            let (Some(slot), Some(id)) = (memory.index.slot(index), memory.index.id(index)) else { break };
            bytes += slot.position.command_bytes as usize + if bodies { slot.position.body_bytes as usize } else { 0 };
            if bytes > bytes_max && !plan.is_empty() {
                break;
            }
            let source = match memory.cache.get(index) {
                Some(cached) => EntrySource::Memory(cached.command.clone(), cached.body.clone()),
                None => EntrySource::Disk(self.segment(&memory, &slot.position, index)?, slot.position),
            };
            plan.push((id, source));
        }
        Ok(plan)
    }

    pub fn segment(&self, memory: &Memory, position: &Position, index: u64) -> Result<Arc<Segment>, StorageError> {
        memory.segments.get(&position.segment).cloned().ok_or_else(|| StorageError::Damaged {
            file: self.disk.path_of(&segment_name(position.segment)),
            offset: position.offset as u64,
            index: Some(index),
            what: "the segment is missing".into(),
        })
    }

    fn read_entry(&self, id: EntryId, source: EntrySource, with_body: bool) -> Result<Entry, StorageError> {
        match source {
            EntrySource::Memory(command, body) => {
                let body = if with_body { Body::Bytes(body) } else { Body::Absent(body.len() as u32) };
                Ok(Entry { id, command, body })
            }
            EntrySource::Disk(segment, position) => {
                let (command, body) = match segment.read_record(&position, RecordKind::Entry, id, with_body) {
                    Err(damaged) if with_body => self.read_repaired(&segment, &position, id, damaged)?,
                    other => other?,
                };
                let body = if with_body { Body::Bytes(body) } else { Body::Absent(position.body_bytes) };
                Ok(Entry { id, command, body })
            }
        }
    }

    /// Read an entry with a damaged body. An imported body takes its place if it has the checksums of the damaged one.
    pub fn read_repaired(
        &self,
        segment: &Segment,
        position: &Position,
        id: EntryId,
        damaged: StorageError,
    ) -> Result<(Bytes, Bytes), StorageError> {
        let (command, _) = segment.read_record(position, RecordKind::Entry, id, false)?;
        let head = segment.read_head(position, RecordKind::Entry, id.index)?;
        match self.imported(id.index)? {
            Some(body) if body.len() == position.body_bytes as usize && corrupt_block(&head, 0, &body).is_none() => {
                Ok((command, body))
            }
            _ => Err(damaged),
        }
    }

    fn imported(&self, index: u64) -> Result<Option<Bytes>, StorageError> {
        let memory = self.memory.lock();
        let found = match memory.index.body(index) {
            Some(body) if body.kind == RecordKind::Import => self.find_body(&memory, index, body)?,
            _ => BodySource::None,
        };
        drop(memory);
        match found {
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

    pub fn body_length(&self, index: u64) -> Option<u32> {
        let memory = self.memory.lock();
        let in_log = memory.index.slot(index).map(|slot| slot.position.body_bytes).filter(|length| *length > 0);
        in_log.or_else(|| memory.index.body(index).map(|body| body.position.body_bytes))
    }

    pub fn read_body(&self, index: u64, offset: u32, length: u32) -> Result<Bytes, StorageError> {
        let found = self.locate_body(index)?;
        let to = offset.saturating_add(length);
        let stored = match &found {
            BodySource::Memory(bytes) => bytes.len() as u32,
            BodySource::Disk(_, body) => body.position.body_bytes,
            BodySource::None => return Err(StorageError::NoBody { index }),
        };
        if to > stored || to - offset != length {
            return Err(
                self.invalid_call(format!("bytes {offset}+{length} of the body of entry {index}, which has {stored}"))
            );
        }
        match found {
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
        body.map_or(Ok(BodySource::None), |body| self.find_body(&memory, index, body))
    }

    fn find_body(&self, memory: &Memory, index: u64, body: BodyPosition) -> Result<BodySource, StorageError> {
        if body.kind == RecordKind::Entry
            && let Some(cached) = memory.cache.get(index)
        {
            return Ok(BodySource::Memory(cached.body.clone()));
        }
        if body.kind == RecordKind::Import
            && let Some((_, bytes)) = memory.imports.get(&index)
        {
            return Ok(BodySource::Memory(bytes.clone()));
        }
        Ok(BodySource::Disk(self.segment(memory, &body.position, index)?, body))
    }

    /// The result for a body that does not verify: an imported copy, `NoBody` if it was reclaimed, or else the damage.
    fn read_damaged_body(
        &self,
        index: u64,
        segment: &Segment,
        body: BodyPosition,
        damaged: StorageError,
        from: u32,
        to: u32,
    ) -> Result<Bytes, StorageError> {
        // If the head of the damaged record is damaged too, the checksums of the import have to suffice.
        if body.kind == RecordKind::Entry
            && let Some(bytes) = self.imported(index)?
            && bytes.len() == body.position.body_bytes as usize
            && segment
                .read_head(&body.position, RecordKind::Entry, index)
                .map_or(true, |h| corrupt_block(&h, 0, &bytes).is_none())
        {
            return Ok(bytes.slice(from as usize..to as usize));
        }
        let is_reclaimed =
            !self.has_body(index) || (body.position.body_bytes >= LARGE_BODY_BYTES && segment.is_hole(&body.position));
        Err(if is_reclaimed { StorageError::NoBody { index } } else { damaged })
    }
}
