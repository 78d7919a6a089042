//! The log in memory, and the changes to it. A change takes effect here at once, and queues a job for the writer.

use bytes::Bytes;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::job::{Batch, Job, OnFailure, Work};
use crate::entry::{Body, Entry, EntryId};
use crate::error::StorageError;
use crate::memory::cache::{Cache, CachedEntry};
use crate::memory::index::{BodyPosition, Index};
use crate::options::Options;
use crate::segment::format::{Position, RecordKind};
use crate::segment::{Loss, Segment};

/// The first and last entries of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    pub last_purged: Option<EntryId>,
    /// The last entry, or the purge point if the log is empty.
    pub last: Option<EntryId>,
    /// The last durable entry, or the purge point if no later entry is durable.
    pub durable: Option<EntryId>,
}

/// An import that is not durable yet.
pub struct QueuedImport {
    pub serial: u64,
    pub body: Bytes,
}

/// The state of the log in memory. [`Shared`](super::Shared) holds it under one lock.
pub struct Memory {
    pub index: Index,
    pub cache: Cache,
    /// By log index.
    pub imports: BTreeMap<u64, QueuedImport>,
    /// By sequence.
    pub segments: BTreeMap<u32, Arc<Segment>>,
    /// The segments whose files another program has deleted, replaced or truncated before the writer sealed them. The
    /// next start would not find their content.
    pub lost_before_seal: BTreeMap<u32, Loss>,
    /// The sequence of the active segment.
    pub active: u32,
    /// The segment in which the current batch began. The index learns the positions of a batch only when the whole
    /// batch is durable. So this segment and later ones may hold records that the index does not know yet.
    pub batch_segment: u32,
    pub active_free_bytes: u64,
    /// The file names of the spares.
    pub spares: Vec<String>,
    /// The number of spares that the writer is turning into segments. They still count as free space of the log.
    pub claimed_spares: u64,
    /// While a new spare is being allocated: the free bytes of the disk before the allocation began. The blocks of a
    /// half-made spare count neither as free on the disk nor as a spare, so the log's free space would otherwise seem
    /// to shrink.
    pub free_before_allocation: Option<u64>,
    /// The last vote, which may not be durable yet.
    pub vote: Option<Bytes>,
    /// The committed point. It may be ahead of the durable entries.
    pub committed: Option<EntryId>,
    /// All entries below this index are durable.
    pub durable_next: u64,
    /// The error that has closed the log for writing.
    pub failed: Option<Arc<StorageError>>,
    pub on_failure: Vec<OnFailure>,
    /// The writer waits for work without a time limit. So whoever changes `committed` must wake it for the next mark.
    pub is_writer_idle: bool,
    pub(super) queue: Vec<Job>,
    /// Serials are only tested for equality, so the initial value does not matter.
    last_serial: u64,
    /// The last clone of the log was dropped.
    pub(super) closing: bool,
    /// `committed` has changed since the writer last fetched work, so a mark may be needed.
    is_committed_changed: bool,
}

impl Memory {
    pub fn new(index: Index, segments: BTreeMap<u32, Arc<Segment>>, active: u32, options: &Options) -> Memory {
        Memory {
            durable_next: index.next(),
            index,
            cache: Cache::new(options.cache_bytes),
            imports: BTreeMap::new(),
            segments,
            lost_before_seal: BTreeMap::new(),
            active,
            batch_segment: active,
            active_free_bytes: 0,
            claimed_spares: 0,
            free_before_allocation: None,
            spares: Vec::new(),
            vote: None,
            committed: None,
            failed: None,
            on_failure: Vec::new(),
            queue: Vec::new(),
            last_serial: 1,
            is_writer_idle: false,
            closing: false,
            is_committed_changed: false,
        }
    }

    pub fn push(&mut self, job: Job) {
        self.queue.push(job);
    }

    /// The caller has checked that an absent body is empty.
    pub fn append(&mut self, entry: Entry) {
        let position = Position::unwritten(&entry);
        let Entry { id, command, body } = entry;
        let body = match body {
            Body::Bytes(body) => body,
            Body::Absent(_) => Bytes::new(),
        };
        self.index.push(id, position);
        let serial = self.cache_entry(id, &command, &body);
        self.push(Job::Entry { id, serial, command, body });
    }

    /// Queue an intact copy of a damaged entry. A copy without its body is ignored.
    pub fn repair(&mut self, entry: Entry) {
        let Entry { id, command, body: Body::Bytes(body) } = entry else { return };
        let serial = self.cache_entry(id, &command, &body);
        self.push(Job::Repair { id, serial, command, body });
    }

    /// Returns the entry's serial.
    fn cache_entry(&mut self, id: EntryId, command: &Bytes, body: &Bytes) -> u64 {
        let serial = self.new_serial();
        let cached = CachedEntry { serial, command: command.clone(), body: body.clone(), durable: false };
        self.cache.insert(id.index, cached);
        serial
    }

    pub fn import(&mut self, index: u64, body: Bytes) {
        let serial = self.new_serial();
        let position = Position { body_bytes: body.len() as u32, ..Position::default() };
        self.index.set_body(index, BodyPosition { kind: RecordKind::Import, position });
        self.imports.insert(index, QueuedImport { serial, body: body.clone() });
        self.push(Job::Import { index, serial, body });
    }

    fn new_serial(&mut self) -> u64 {
        self.last_serial += 1;
        self.last_serial
    }

    pub fn state(&self) -> LogState {
        LogState { last_purged: self.index.purged, last: self.index.last(), durable: self.durable() }
    }

    pub fn durable(&self) -> Option<EntryId> {
        self.durable_next.checked_sub(1).and_then(|index| self.index.id(index)).or(self.index.purged)
    }

    pub(crate) fn durable_committed(&self) -> Option<EntryId> {
        let committed = self.committed?;
        let durable = self.durable()?;
        Some(if durable.index < committed.index { durable } else { committed })
    }

    pub(crate) fn set_committed(&mut self, committed: Option<EntryId>) {
        self.is_committed_changed |= self.committed != committed;
        self.committed = committed;
    }

    /// Remove the entries from `next` on.
    pub fn truncate(&mut self, next: u64) {
        self.index.truncate(next);
        self.cache.remove_from(next);
        self.durable_next = self.durable_next.min(next);
        // If the committed point stayed among the removed entries, the entries that replace them would seem committed.
        if self.committed.is_some_and(|committed| committed.index >= next) {
            self.set_committed(self.index.last());
        }
        self.queue.push(Job::Truncate { last: self.index.last() });
    }

    pub(super) fn take_batch(&mut self) -> Batch {
        self.is_committed_changed = false;
        Batch { jobs: std::mem::take(&mut self.queue), committed: self.committed }
    }

    pub(super) fn needs_mark(&self, has_unproven_sync: bool) -> bool {
        has_unproven_sync || self.is_committed_changed
    }

    pub(super) fn take_mark(&mut self) -> Work {
        self.is_committed_changed = false;
        Work::Mark(self.committed)
    }

    /// Take all queued jobs after a failure, when nothing will be written.
    pub fn drain(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.queue)
    }
}
