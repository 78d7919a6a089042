//! Reads entries and bodies: recent ones from the cache, others from their segments, with all checksums verified. The lock
//! is not held while the disk is read.

use std::sync::Arc;

use bytes::Bytes;

use super::entry::{Body, Entry, EntryId};
use super::error::StorageError;
use super::memory::index::BodyPlace;
use super::memory::queue::{Memory, Shared};
use super::segment::format::{Kind, LARGE_BODY_BYTES, Place, corrupt_block};
use super::segment::{Segment, segment_name};

/// The source of an entry.
enum Source {
    Memory(Bytes, Bytes),
    Disk(Arc<Segment>, Place),
}

/// The source of a body.
enum BodySource {
    Memory(Bytes),
    Disk(Arc<Segment>, BodyPlace),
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

    fn plan(&self, from: u64, to: u64, bytes_max: usize, bodies: bool) -> Result<Vec<(EntryId, Source)>, StorageError> {
        let memory = self.memory.lock();
        let mut plan = Vec::new();
        let mut bytes = 0usize;
        for index in from.max(memory.index.first())..to.min(memory.index.next()) {
            let (Some(slot), Some(id)) = (memory.index.slot(index), memory.index.id(index)) else { break };
            bytes += slot.place.command as usize + if bodies { slot.place.body as usize } else { 0 };
            if bytes > bytes_max && !plan.is_empty() {
                break;
            }
            let source = match memory.cache.get(index) {
                Some(cached) => Source::Memory(cached.command.clone(), cached.body.clone()),
                None => Source::Disk(self.segment(&memory, &slot.place, index)?, slot.place),
            };
            plan.push((id, source));
        }
        Ok(plan)
    }

    pub fn segment(&self, memory: &Memory, place: &Place, index: u64) -> Result<Arc<Segment>, StorageError> {
        memory.segments.get(&place.segment).cloned().ok_or_else(|| StorageError::Damaged {
            file: self.disk.path_of(&segment_name(place.segment)),
            offset: place.offset as u64,
            index: Some(index),
            what: "the segment is missing".into(),
        })
    }

    fn read_entry(&self, id: EntryId, source: Source, with_body: bool) -> Result<Entry, StorageError> {
        match source {
            Source::Memory(command, body) => {
                let body = if with_body { Body::Bytes(body) } else { Body::Absent(body.len() as u32) };
                Ok(Entry { id, command, body })
            }
            Source::Disk(segment, place) => {
                let (command, body) = match segment.read_record(&place, Kind::Entry, id, with_body) {
                    Err(damaged) if with_body => self.read_repaired(&segment, &place, id, damaged)?,
                    other => other?,
                };
                let body = if with_body { Body::Bytes(body) } else { Body::Absent(place.body) };
                Ok(Entry { id, command, body })
            }
        }
    }

    /// Read an entry with a damaged body. An imported body takes its place if it has the checksums of the damaged one.
    pub fn read_repaired(
        &self,
        segment: &Segment,
        place: &Place,
        id: EntryId,
        damaged: StorageError,
    ) -> Result<(Bytes, Bytes), StorageError> {
        let (command, _) = segment.read_record(place, Kind::Entry, id, false)?;
        let head = segment.read_head(place, Kind::Entry, id.index)?;
        match self.imported(id.index)? {
            Some(body) if body.len() == place.body as usize && corrupt_block(&head, 0, &body).is_none() => {
                Ok((command, body))
            }
            _ => Err(damaged),
        }
    }

    fn imported(&self, index: u64) -> Result<Option<Bytes>, StorageError> {
        let memory = self.memory.lock();
        let found = match memory.index.body(index) {
            Some(body) if body.kind == Kind::Import => self.find_body(&memory, index, body)?,
            _ => BodySource::None,
        };
        drop(memory);
        match found {
            BodySource::Memory(bytes) => Ok(Some(bytes)),
            BodySource::Disk(segment, body) => {
                segment.read_body(&body.place, body.kind, index, 0, body.place.body).map(Some)
            }
            BodySource::None => Ok(None),
        }
    }

    pub fn has_body(&self, index: u64) -> bool {
        self.body_length(index).is_some()
    }

    pub fn body_length(&self, index: u64) -> Option<u32> {
        let memory = self.memory.lock();
        let in_log = memory.index.slot(index).map(|slot| slot.place.body).filter(|length| *length > 0);
        in_log.or_else(|| memory.index.body(index).map(|body| body.place.body))
    }

    pub fn read_body(&self, index: u64, offset: u32, length: u32) -> Result<Bytes, StorageError> {
        let found = self.locate_body(index)?;
        let to = offset.saturating_add(length);
        let stored = match &found {
            BodySource::Memory(bytes) => bytes.len() as u32,
            BodySource::Disk(_, body) => body.place.body,
            BodySource::None => return Err(StorageError::NoBody { index }),
        };
        if to > stored || to - offset != length {
            return Err(
                self.invalid_call(format!("bytes {offset}+{length} of the body of entry {index}, which has {stored}"))
            );
        }
        match found {
            BodySource::Disk(segment, body) => match segment.read_body(&body.place, body.kind, index, offset, to) {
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
            Some(slot) if slot.place.body > 0 => Some(BodyPlace { kind: Kind::Entry, place: slot.place }),
            _ => memory.index.body(index),
        };
        body.map_or(Ok(BodySource::None), |body| self.find_body(&memory, index, body))
    }

    fn find_body(&self, memory: &Memory, index: u64, body: BodyPlace) -> Result<BodySource, StorageError> {
        if body.kind == Kind::Entry
            && let Some(cached) = memory.cache.get(index)
        {
            return Ok(BodySource::Memory(cached.body.clone()));
        }
        if body.kind == Kind::Import
            && let Some((_, bytes)) = memory.imports.get(&index)
        {
            return Ok(BodySource::Memory(bytes.clone()));
        }
        Ok(BodySource::Disk(self.segment(memory, &body.place, index)?, body))
    }

    /// The result for a body that does not verify: an imported copy, `NoBody` if it was reclaimed, or else the damage.
    fn read_damaged_body(
        &self,
        index: u64,
        segment: &Segment,
        body: BodyPlace,
        damaged: StorageError,
        from: u32,
        to: u32,
    ) -> Result<Bytes, StorageError> {
        // If the head of the damaged record is damaged too, the checksums of the import have to suffice.
        if body.kind == Kind::Entry
            && let Some(bytes) = self.imported(index)?
            && bytes.len() == body.place.body as usize
            && segment
                .read_head(&body.place, Kind::Entry, index)
                .map_or(true, |h| corrupt_block(&h, 0, &bytes).is_none())
        {
            return Ok(bytes.slice(from as usize..to as usize));
        }
        let is_reclaimed =
            !self.has_body(index) || (body.place.body >= LARGE_BODY_BYTES && segment.is_hole(&body.place));
        Err(if is_reclaimed { StorageError::NoBody { index } } else { damaged })
    }
}
