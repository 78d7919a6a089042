//! The state that callers and the writer share: the log in memory, and the queue that keeps all changes in order.
//!
//! A caller never writes a record itself. With [`Shared::submit`], it changes the log in memory and queues [`Job`]s,
//! both under one lock. The log's writer executes the jobs in order. So the records on disk have the same order as the
//! changes in memory, and the log in memory is ahead of the disk by the jobs that are not completed yet.
//!
//! For example, a follower appends entry 42, and a new leader replaces that entry before it is written. The queue is
//! then: entry 42, callback, truncation, another entry 42, callback. The writer writes both entries, but only the
//! position of the second may enter the [`Index`], which says where each entry is stored. So each queued entry has a
//! *serial*, a number that is never used again. So has each queued *import*: a body that is stored without its entry.
//!
//! The writer takes all queued jobs as one *batch*, and syncs once. With each batch it also records two facts for the
//! next start:
//!
//! * The *committed point*: the last entry that is known to be committed.
//! * How far the previous sync went. By this, recovery tells damage to durable records from a write that a crash has
//!   interrupted. A sync is *unproven* until a later record says how far it went.
//!
//! So after the last batch, the sync of that batch is unproven, and Raft may still advance the committed point. If no
//! further batch follows soon, the writer writes a *mark*: a small record with only these two facts.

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
/// Space for the State record with which each segment begins. Its largest part is the vote, with at most 1 KiB.
const STATE_BYTES_MAX: u32 = 2048;
/// [`Shared::syncs`] can time several kinds of operations, which it numbers. Syncs are its only kind.
pub const SYNC_TIMING: usize = 0;

/// One step of the writer. The writer executes them in order.
pub enum Job {
    /// The next entry of the Raft log.
    Entry {
        id: EntryId,
        serial: u64,
        command: Bytes,
        body: Bytes,
    },
    /// A body without its entry.
    Import {
        index: u64,
        serial: u64,
        body: Bytes,
    },
    /// An intact copy of an entry that the log holds already, but whose record is damaged.
    Repair {
        id: EntryId,
        serial: u64,
        command: Bytes,
        body: Bytes,
    },
    Vote(Bytes),
    /// Remove the entries after `last`, or all if it is `None`.
    Truncate {
        last: Option<EntryId>,
    },
    /// Remove the entries up to and including `upto`.
    Purge {
        upto: EntryId,
    },
    /// Call this when everything that was queued before is durable.
    Done(Done),
}

impl Job {
    pub fn is_vote_or_callback(&self) -> bool {
        matches!(self, Job::Vote(_) | Job::Done(_))
    }
}

/// The jobs that the writer takes at once.
pub struct Batch {
    pub jobs: Vec<Job>,
    /// The committed point when the batch was taken. It may name an entry that is still queued. Such an entry is among
    /// `jobs`, because a batch takes the whole queue.
    pub committed: Option<EntryId>,
}

/// The next task of the writer. `Mark` and `Close` carry the committed point.
pub enum Work {
    Batch(Batch),
    /// Nothing is queued: record how far the log is durable and committed.
    Mark(Option<EntryId>),
    /// The log was dropped and nothing is queued: write a last mark if one is needed, and end.
    Close(Option<EntryId>),
}

/// Called with the result when a change is durable or has failed.
pub type Done = Box<dyn FnOnce(Result<(), Arc<StorageError>>) + Send>;
/// Called with the first fatal error of the writer.
pub type OnFailure = Box<dyn FnOnce(Arc<StorageError>) + Send>;

/// The first and last entries of the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct LogState {
    /// The *purge point*: the last entry that was removed from the beginning of the log.
    pub last_purged: Option<EntryId>,
    /// The last entry, or the purge point if the log is empty.
    pub last: Option<EntryId>,
    /// The last durable entry, or the purge point if no later entry is durable.
    pub durable: Option<EntryId>,
}

/// An imported body that is not durable yet.
pub struct QueuedImport {
    pub serial: u64,
    pub body: Bytes,
}

/// The state of the log in memory. [`Shared`] holds it under one lock.
pub struct Memory {
    pub index: Index,
    pub cache: Cache,
    /// Imported bodies that are still queued, by log index.
    pub imports: BTreeMap<u64, QueuedImport>,
    /// All segments, by sequence number.
    pub segments: BTreeMap<u32, Arc<Segment>>,
    /// The segments whose files somebody had deleted, replaced or truncated by the time the writer finished (*sealed*)
    /// them. Each has words for a message, such as "was deleted". The next start would not find their content.
    pub lost_before_seal: BTreeMap<u32, &'static str>,
    /// Sequence number of the active segment, to which the writer appends.
    pub active: u32,
    /// The segment in which the current batch began. The index learns the positions of a batch only when the whole
    /// batch is durable. So this segment and later ones may hold records that the index does not know yet.
    pub batch_segment: u32,
    /// Free bytes of the active segment.
    pub active_free_bytes: u64,
    /// Names of the *spares*: preallocated files for future segments, which are the reserve for a full disk.
    pub spares: Vec<String>,
    /// The number of spares that the writer has taken from `spares`, and is turning into segments. They still count as
    /// free space of the log.
    pub segments_in_progress: u64,
    /// While a new spare is being allocated: the free bytes of the disk before the allocation began. The blocks of a
    /// half-made spare count neither as free on the disk nor as a spare, so [`crate::space`] corrects for them by this.
    pub free_before_spare: Option<u64>,
    /// The last vote, which may not be durable yet.
    pub vote: Option<Bytes>,
    /// The committed point as Raft has reported it. It may be ahead of the durable entries.
    pub committed: Option<EntryId>,
    /// All entries below this index are durable.
    pub durable_next: u64,
    /// The error that has closed the log for writing.
    pub failed: Option<Arc<StorageError>>,
    pub on_failure: Vec<OnFailure>,
    /// The writer waits for work without a time limit. So whoever changes `committed` must wake it for the next mark.
    pub is_writer_idle: bool,
    queue: Vec<Job>,
    /// The serial that was given out last. Serials are only tested for equality, so the initial value does not matter.
    last_serial: u64,
    /// The last clone of the log was dropped.
    closing: bool,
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
            segments_in_progress: 0,
            free_before_spare: None,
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

    /// Queue the next entry of the log. It is readable at once. The caller has checked that an absent body is empty.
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

    /// Queue an intact copy of a damaged entry. It is readable at once. A copy without its body is ignored.
    pub fn repair(&mut self, entry: Entry) {
        let Entry { id, command, body: Body::Bytes(body) } = entry else { return };
        let serial = self.cache_entry(id, &command, &body);
        self.push(Job::Repair { id, serial, command, body });
    }

    /// Put a queued entry into the cache. Returns its serial.
    fn cache_entry(&mut self, id: EntryId, command: &Bytes, body: &Bytes) -> u64 {
        let serial = self.new_serial();
        let cached = CachedEntry { serial, command: command.clone(), body: body.clone(), durable: false };
        self.cache.insert(id.index, cached);
        serial
    }

    /// Queue a body without its entry. It is readable at once.
    pub fn import(&mut self, index: u64, body: Bytes) {
        let serial = self.new_serial();
        // The default position means that the record is not written yet.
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

    /// The last durable entry, or the purge point if no later entry is durable.
    pub fn durable(&self) -> Option<EntryId> {
        self.durable_next.checked_sub(1).and_then(|index| self.index.id(index)).or(self.index.purged)
    }

    /// The committed point, but at most the last durable entry.
    pub fn durable_committed(&self) -> Option<EntryId> {
        let committed = self.committed?;
        let durable = self.durable()?;
        Some(if durable.index < committed.index { durable } else { committed })
    }

    pub fn set_committed(&mut self, committed: Option<EntryId>) {
        self.is_committed_changed |= self.committed != committed;
        self.committed = committed;
    }

    /// Remove the entries from `next` on, and queue the record of that.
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

    fn take_batch(&mut self) -> Batch {
        self.is_committed_changed = false;
        Batch { jobs: std::mem::take(&mut self.queue), committed: self.committed }
    }

    /// Take all queued jobs after a failure, when nothing will be written.
    pub fn drain(&mut self) -> Vec<Job> {
        std::mem::take(&mut self.queue)
    }
}

/// What the clones of a log and its writer share. Other modules add the methods for reads, space and maintenance.
pub struct Shared {
    pub disk: Arc<dyn Disk>,
    pub options: Options,
    pub memory: Mutex<Memory>,
    /// Size of the newest Raft snapshot in bytes.
    pub snapshot_bytes: AtomicU64,
    /// How long the syncs of the writer took.
    pub syncs: Timings,
    /// Held while disk space is allocated for a spare, or for a segment that is not made from a spare. So a new spare
    /// cannot take the last free bytes while the writer needs them for its next segment.
    pub allocation_lock: Mutex<()>,
    /// Wakes the writer.
    wake: Condvar,
}

impl Shared {
    pub fn new(disk: Arc<dyn Disk>, options: Options, memory: Memory) -> Shared {
        Shared {
            disk,
            options,
            memory: Mutex::new(memory),
            snapshot_bytes: AtomicU64::new(0),
            syncs: Timings::new(&["sync"]),
            allocation_lock: Mutex::new(()),
            wake: Condvar::new(),
        }
    }

    /// Run `change`, which changes the state and queues jobs, and queue `done` behind these jobs, all in one step. If
    /// the log has failed or `change` returns an error, `done` is called at once with the error.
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

    /// Wake the writer.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Tell the writer to end when it has written everything that is queued.
    pub fn close(&self) {
        self.memory.lock().closing = true;
        self.wake.notify_one();
    }

    /// Block until the writer has work. `has_unproven_sync` says that no record tells yet how far the last sync went.
    pub fn next_work(&self, has_unproven_sync: bool) -> Work {
        let mut memory = self.memory.lock();
        // When the mark is due. It is set only once, so that wake-ups do not postpone the mark.
        let mut mark_at = None;
        loop {
            if !memory.queue.is_empty() {
                return Work::Batch(memory.take_batch());
            }
            if memory.closing {
                return Work::Close(memory.committed);
            }

            let needs_mark = has_unproven_sync || memory.is_committed_changed;
            if !needs_mark {
                memory.is_writer_idle = true;
                self.wake.wait(&mut memory);
                memory.is_writer_idle = false;
                continue;
            }

            // Delay the mark. If a batch arrives meanwhile, it records the same two facts, and no mark is needed.
            let deadline = *mark_at.get_or_insert_with(|| Instant::now() + MARK_DELAY);
            let is_due = self.wake.wait_until(&mut memory, deadline).timed_out();
            let has_other_work = !memory.queue.is_empty() || memory.closing;
            if is_due && !has_other_work {
                memory.is_committed_changed = false;
                return Work::Mark(memory.committed);
            }
        }
    }

    /// Like [`next_work`](Self::next_work) without waiting, for a writer that has no thread of its own.
    pub fn poll_work(&self, has_unproven_sync: bool) -> Option<Work> {
        let mut memory = self.memory.lock();
        if !memory.queue.is_empty() {
            return Some(Work::Batch(memory.take_batch()));
        }
        let needs_mark = has_unproven_sync || memory.is_committed_changed;
        if !needs_mark {
            return None;
        }
        memory.is_committed_changed = false;
        Some(Work::Mark(memory.committed))
    }

    /// An error if a record whose command and body have these lengths does not fit in an empty segment. `what` names
    /// the record in the error.
    pub fn check_size(&self, what: &str, command: usize, body: usize) -> Result<(), StorageError> {
        if self.fits_in_segment(command, body) {
            Ok(())
        } else {
            Err(self.invalid_call(format!("{what} of {command} + {body} bytes does not fit in a segment")))
        }
    }

    fn fits_in_segment(&self, command_bytes: usize, body_bytes: usize) -> bool {
        let Ok(command_bytes) = u32::try_from(command_bytes) else { return false };
        let Ok(body_bytes) = u32::try_from(body_bytes) else { return false };
        // Lay the record out as the only one behind the State record; the segment's number does not matter. A full
        // segment ends with a table of contents, here a header and one row, and with a trailer of `HEADER_BYTES` that
        // points to the table. `margin` is a generous bound for both, with their padding.
        let position = Position { segment: 1, offset: STATE_BYTES_MAX, command_bytes, body_bytes };
        let margin = 4 * (HEADER_BYTES + ROW_BYTES) as u64;
        position.end() + margin <= self.options.segment_bytes
    }

    /// The error for an invalid call. The log stays usable.
    pub fn invalid_call(&self, why: String) -> StorageError {
        let source = std::io::Error::new(std::io::ErrorKind::InvalidInput, why);
        StorageError::Io { operation: "access", file: self.disk.path_of(""), source }
    }
}
