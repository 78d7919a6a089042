//! How callers hand work to the writer, and how the writer waits for it.

use keelfs_base::telemetry::timings::Timings;
use parking_lot::{Condvar, Mutex};
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::time::{Duration, Instant};

use super::job::{Done, Job, Work};
use super::state::Memory;
use crate::disk::Disk;
use crate::error::StorageError;
use crate::options::Options;
use crate::segment::format::{HEADER_BYTES, Position, ROW_BYTES};

/// How long a writer with an empty queue waits for another batch before it writes a mark.
const MARK_DELAY: Duration = Duration::from_millis(50);
/// Space for the State record, whose largest part is the vote, with at most 1 KiB.
const STATE_BYTES_MAX: u32 = 2048;
/// The number of the only kind of operation that [`Shared::syncs`] times.
pub const SYNC_TIMING: usize = 0;

/// What the clones of a log and its writer share. Other modules add the methods for reads, space and maintenance.
pub struct Shared {
    pub disk: Arc<dyn Disk>,
    pub options: Options,
    pub memory: Mutex<Memory>,
    /// The size of the newest Raft snapshot.
    pub snapshot_bytes: AtomicU64,
    pub syncs: Timings,
    /// Held while disk space is allocated for a spare, or for a segment that is not made from a spare. So a new spare
    /// cannot take the last free bytes while the writer needs them for its next segment.
    pub allocation_lock: Mutex<()>,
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

    /// Run `change`, and queue `done` behind its jobs, all in one step. If the log has failed or `change` returns an
    /// error, `done` is called at once with the error.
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

    /// Tell the writer to end when it has written everything that is queued.
    pub fn close(&self) {
        self.memory.lock().closing = true;
        self.wake.notify_one();
    }

    /// Block until the writer has work.
    pub(crate) fn next_work(&self, has_unproven_sync: bool) -> Work {
        let mut memory = self.memory.lock();
        // Set only once, so that wake-ups do not postpone the mark.
        let mut mark_at = None;
        loop {
            if !memory.queue.is_empty() {
                return Work::Batch(memory.take_batch());
            }
            if memory.closing {
                return Work::Close(memory.committed);
            }

            if !memory.needs_mark(has_unproven_sync) {
                memory.is_writer_idle = true;
                self.wake.wait(&mut memory);
                memory.is_writer_idle = false;
                continue;
            }

            // If a batch arrives meanwhile, it records the same facts, and no mark is needed.
            let deadline = *mark_at.get_or_insert_with(|| Instant::now() + MARK_DELAY);
            let is_due = self.wake.wait_until(&mut memory, deadline).timed_out();
            let has_other_work = !memory.queue.is_empty() || memory.closing;
            if is_due && !has_other_work {
                return memory.take_mark();
            }
        }
    }

    /// Like [`next_work`](Self::next_work) without waiting.
    pub(crate) fn poll_work(&self, has_unproven_sync: bool) -> Option<Work> {
        let mut memory = self.memory.lock();
        if !memory.queue.is_empty() {
            Some(Work::Batch(memory.take_batch()))
        } else if memory.needs_mark(has_unproven_sync) {
            Some(memory.take_mark())
        } else {
            None
        }
    }

    /// `what` names the record in the error.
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
        // Lay the record out as the only one behind the State record. `margin` is a generous bound for a Seal record
        // with one row and the trailer, with their padding.
        let position = Position { segment: 1, offset: STATE_BYTES_MAX, command_bytes, body_bytes };
        let margin = 4 * (HEADER_BYTES + ROW_BYTES) as u64;
        position.end() + margin <= self.options.segment_bytes
    }

    /// The error for an invalid call. The log stays usable.
    pub(crate) fn invalid_call(&self, why: String) -> StorageError {
        let source = std::io::Error::new(std::io::ErrorKind::InvalidInput, why);
        StorageError::Io { operation: "access", file: self.disk.path_of(""), source }
    }
}
