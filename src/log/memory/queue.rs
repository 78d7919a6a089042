//! The state that callers and the writer share: the log in memory, and the queue that keeps all changes in order.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use bytes::Bytes;
use parking_lot::{Condvar, Mutex};

use keelfs_base::telemetry::timings::Timings;

use super::cache::{Cache, CachedEntry};
use super::index::{BodyPosition, Index};
use crate::disk::Disk;
use crate::entry::{Body, Entry, EntryId};
use crate::error::StorageError;
use crate::options::Options;
use crate::segment::Segment;
use crate::segment::format::{HEADER_BYTES, Position, ROW_BYTES, RecordKind};

/// Delay before an idle writer records how far the last sync went.
const MARK_DELAY: Duration = Duration::from_millis(50);
/// Space that is reserved for the State record at the start of a segment. Its vote has at most 1 KiB.
const STATE_BYTES_MAX: u32 = 2048;

/// One step of the writer. The writer executes them in order.
pub enum Job {
    Entry {
        id: EntryId,
        serial: u64,
        command: Bytes,
        body: Bytes,
    },
    Import {
        index: u64,
        serial: u64,
        body: Bytes,
    },
    /// An intact copy of an entry that the log holds already.
    Repair {
        id: EntryId,
        serial: u64,
        command: Bytes,
        body: Bytes,
    },
    Vote(Bytes),
    Truncate {
        last: Option<EntryId>,
    },
    Purge {
        upto: EntryId,
    },
    /// Call this when everything that was queued before is durable.
    Done(Done),
}

impl Job {
    /// Whether this is a vote or a callback.
    pub fn is_vote_or_callback(&self) -> bool {
        matches!(self, Job::Vote(_) | Job::Done(_))
    }
}

/// The jobs that the writer takes at once.
pub struct Batch {
    pub jobs: Vec<Job>,
    /// The committed point when the batch was taken. Never ahead of the entries in the batch.
    pub committed: Option<EntryId>,
}

/// The next task of the writer.
pub enum Work {
    Batch(Batch),
    /// Nothing is queued: record how far the log is durable and committed.
    Mark(Option<EntryId>),
    Close(Option<EntryId>),
}

/// Called with the result when a change is durable or has failed.
pub type Done = Box<dyn FnOnce(Result<(), Arc<StorageError>>) + Send>;
pub type OnFailure = Box<dyn FnOnce(Arc<StorageError>) + Send>;

/// The first and last entries of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    pub last_purged: Option<EntryId>,
    /// The last entry, or the purge point if the log is empty.
    pub last: Option<EntryId>,
    /// The last durable entry, or the purge point if no later entry is durable.
    pub durable: Option<EntryId>,
}

/// The state of the log in memory.
pub struct Memory {
    pub index: Index,
    pub cache: Cache,
    /// Imported bodies that are still queued, with their serials.
    pub imports: BTreeMap<u64, (u64, Bytes)>,
    pub segments: BTreeMap<u32, Arc<Segment>>,
    /// What had happened to the files of these segments when they were sealed. Their names lead to no complete copy.
    pub lost_before_seal: BTreeMap<u32, &'static str>,
    /// Sequence number of the active segment, to which the writer appends.
    pub active: u32,
    /// The segment in which the current batch began. The index learns the positions of its records when all of them are
    /// durable.
    pub batch_segment: u32,
    /// Free bytes of the active segment.
    pub active_free_bytes: u64,
    /// Spares that are becoming segments.
    pub segments_in_progress: u64,
    /// While a spare is being allocated: the free bytes of the disk before that.
    pub free_before_spare: Option<u64>,
    /// Names of the spare segment files, which are the reserve.
    pub spares: Vec<String>,
    pub vote: Option<Bytes>,
    pub committed: Option<EntryId>,
    /// All entries below this index are durable.
    pub durable_next: u64,
    pub failed: Option<Arc<StorageError>>,
    pub on_failure: Vec<OnFailure>,
    /// The writer waits for work without a time limit.
    pub is_writer_idle: bool,
    queue: Vec<Job>,
    next_serial: u64,
    closing: bool,
    /// `committed` has changed since the last mark.
    unmarked: bool,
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
            segments_in_progress: 0,
            free_before_spare: None,
            spares: Vec::new(),
            vote: None,
            committed: None,
            failed: None,
            on_failure: Vec::new(),
            queue: Vec::new(),
            next_serial: 1,
            is_writer_idle: false,
            closing: false,
            unmarked: false,
        }
    }

    pub fn push(&mut self, job: Job) {
        self.queue.push(job);
    }

    /// Queue the next entry of the log. It is readable at once.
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

    /// Queue an intact copy of an entry of the log. It is readable at once.
    pub fn repair(&mut self, entry: Entry) {
        let Entry { id, command, body: Body::Bytes(body) } = entry else { return };
        let serial = self.cache_entry(id, &command, &body);
        self.push(Job::Repair { id, serial, command, body });
    }

    /// Put a queued entry into the cache. Returns its serial.
    fn cache_entry(&mut self, id: EntryId, command: &Bytes, body: &Bytes) -> u64 {
        let serial = self.serial();
        let cached = CachedEntry { serial, command: command.clone(), body: body.clone(), durable: false };
        self.cache.insert(id.index, cached);
        serial
    }

    /// Queue the body of an entry that is not in the Raft log, or no longer. It is readable at once.
    pub fn import(&mut self, index: u64, body: Bytes) {
        let serial = self.serial();
        let position = Position { body_bytes: body.len() as u32, ..Position::default() };
        self.index.set_body(index, BodyPosition { kind: RecordKind::Import, position });
        self.imports.insert(index, (serial, body.clone()));
        self.push(Job::Import { index, serial, body });
    }

    fn serial(&mut self) -> u64 {
        self.next_serial += 1;
        self.next_serial
    }

    pub fn state(&self) -> LogState {
        LogState { last_purged: self.index.purged, last: self.index.last(), durable: self.durable() }
    }

    pub fn durable(&self) -> Option<EntryId> {
        self.durable_next.checked_sub(1).and_then(|index| self.index.id(index)).or(self.index.purged)
    }

    /// The committed point, but at most the last durable entry.
    pub fn committed(&self) -> Option<EntryId> {
        let (committed, durable) = (self.committed?, self.durable()?);
        Some(if durable.index < committed.index { durable } else { committed })
    }

    pub fn set_committed(&mut self, committed: Option<EntryId>) {
        self.unmarked |= self.committed != committed;
        self.committed = committed;
    }

    /// Remove the entries from `next` on, and queue the record of that.
    pub fn truncate(&mut self, next: u64) {
        self.index.truncate(next);
        self.cache.remove_from(next);
        self.durable_next = self.durable_next.min(next);
        // Otherwise it would refer to the entries that replace them.
        if self.committed.is_some_and(|committed| committed.index >= next) {
            self.set_committed(self.index.last());
        }
        self.queue.push(Job::Truncate { last: self.index.last() });
    }

    fn take(&mut self) -> Batch {
        self.unmarked = false;
        Batch { jobs: std::mem::take(&mut self.queue), committed: self.committed }
    }

    /// Take all queued jobs after a failure, when nothing will be written.
    pub fn drain(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.queue)
    }
}

pub struct Shared {
    pub disk: Arc<dyn Disk>,
    pub options: Options,
    pub memory: Mutex<Memory>,
    /// Size of the newest snapshot in bytes.
    pub snapshot_bytes: AtomicU64,
    /// The syncs of the writer.
    pub syncs: Timings,
    /// Held while a spare is created, or a segment without a spare.
    pub creating: Mutex<()>,
    wake: Condvar,
}

impl Shared {
    pub fn new(disk: Arc<dyn Disk>, options: Options, memory: Memory) -> Shared {
        let (snapshot_bytes, syncs) = (AtomicU64::new(0), Timings::new(&["sync"]));
        let (memory, creating, wake) = (Mutex::new(memory), Mutex::new(()), Condvar::new());
        Shared { disk, options, memory, snapshot_bytes, syncs, creating, wake }
    }

    /// Change the state and queue jobs in one step. If the log has failed, only calls `done`.
    pub fn submit(&self, done: Done, change: impl FnOnce(&mut Memory) -> Result<(), StorageError>) {
        let mut memory = self.memory.lock();
        let changed = match &memory.failed {
            Some(error) => Err(error.clone()),
            None => change(&mut memory).map_err(Arc::new),
        };
        match changed {
            Ok(()) => {
                memory.queue.push(Job::Done(done));
                drop(memory);
                self.wake.notify_one();
            }
            Err(error) => {
                drop(memory);
                done(Err(error));
            }
        }
    }

    pub fn wake(&self) {
        self.wake.notify_one();
    }

    pub fn close(&self) {
        self.memory.lock().closing = true;
        self.wake.notify_one();
    }

    /// Block until there is work. `unmarked`: the last sync went further than any record on disk reports.
    pub fn next_work(&self, unmarked: bool) -> Work {
        let mut memory = self.memory.lock();
        let mut mark_at = None;
        loop {
            if !memory.queue.is_empty() {
                return Work::Batch(memory.take());
            }
            if memory.closing {
                return Work::Close(memory.committed);
            }
            if !unmarked && !memory.unmarked {
                memory.is_writer_idle = true;
                self.wake.wait(&mut memory);
                memory.is_writer_idle = false;
                continue;
            }
            let at = *mark_at.get_or_insert_with(|| Instant::now() + MARK_DELAY);
            if self.wake.wait_until(&mut memory, at).timed_out() && memory.queue.is_empty() && !memory.closing {
                memory.unmarked = false;
                return Work::Mark(memory.committed);
            }
        }
    }

    /// Like [`next_work`](Self::next_work) without waiting, for a log that its owner pumps.
    pub fn poll_work(&self, unmarked: bool) -> Option<Work> {
        let mut memory = self.memory.lock();
        if !memory.queue.is_empty() {
            return Some(Work::Batch(memory.take()));
        }
        if !unmarked && !memory.unmarked {
            return None;
        }
        memory.unmarked = false;
        Some(Work::Mark(memory.committed))
    }

    /// An error if a record of this size does not fit in an empty segment.
    pub fn check_size(&self, what: &str, command: usize, body: usize) -> Result<(), StorageError> {
        let parts = u32::try_from(command).ok().zip(u32::try_from(body).ok());
        let fits = parts.is_some_and(|(command, body)| {
            let position = Position { segment: 1, offset: STATE_BYTES_MAX, command_bytes: command, body_bytes: body };
            position.end() + 4 * (HEADER_BYTES + ROW_BYTES) as u64 <= self.options.segment_bytes
        });
        if fits {
            Ok(())
        } else {
            Err(self.invalid_call(format!("{what} of {command} + {body} bytes does not fit in a segment")))
        }
    }

    /// The error for an invalid call. The log stays usable.
    pub fn invalid_call(&self, why: String) -> StorageError {
        let source = std::io::Error::new(std::io::ErrorKind::InvalidInput, why);
        StorageError::Io { operation: "access", file: self.disk.path_of(""), source }
    }
}
