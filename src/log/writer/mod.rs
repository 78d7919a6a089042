//! The writer: turns the queued jobs into records, appends them to the newest, *active* segment, and makes them
//! durable.
//!
//! A sync is slow, so the writer takes all queued jobs as one *batch*. It
//!
//! 1. stages their records,
//! 2. *flushes* them to the file with one vectored write,
//! 3. syncs the file,
//! 4. *completes* the jobs: it enters their positions in the index, and calls the callbacks in order.
//!
//! Recovery must know whether a damaged record was durable. So each record says how far the segment was synced when the
//! record was written: the next batch *proves* the sync of this one. If no batch follows, the writer appends a *mark*
//! as the proof. That is a small record, which also names the last committed entry.
//!
//! Invariants:
//!
//! * A callback reports success only after everything that was queued before it is synced.
//! * A new segment is written only after all of the previous one is durable.
//! * After an error, nothing of the batch is acknowledged, no file is written again, and every later call fails.
//!
//! | file | what it holds |
//! |---|---|
//! | `batch` | the steps of one batch or mark: stage, flush, sync, complete |
//! | `records` | which record a job becomes, and where it is placed |
//! | `completion` | how a durable record enters the index |
//! | `roll_over` | sealing a full segment, and beginning the next |
//! | `create` | the file of a new segment |
//! | `zeros` | the zeros ahead of small batches |

mod batch;
mod completion;
pub mod create;
mod records;
mod roll_over;
mod zeros;

use std::sync::Arc;

use crate::error::StorageError;
use crate::memory::queue::{Job, Shared, Work};
use crate::segment::Segment;
use crate::segment::format::{RecordedState, SealRow};
use crate::segment::staged::StagedRecords;
use completion::Completion;
use zeros::Zeros;

/// A log has one writer, and the offsets in it refer to the active segment.
pub struct Writer {
    shared: Arc<Shared>,
    segment: Arc<Segment>,
    /// Offset of the next record.
    end: u64,
    /// Everything below this offset is durable.
    synced: u64,
    /// The written records prove that everything below this offset is durable.
    proven: u64,
    /// The number of control records in the segment.
    controls: u32,
    /// For the Seal record.
    rows: Vec<SealRow>,
    /// For the State record of the next segment, as of all staged and written records.
    recorded: RecordedState,
    staged: StagedRecords,
    zeros: Zeros,
}

/// Where the writer continues after recovery. The fields mean the same as in [`Writer`].
pub struct Tail {
    pub segment: Arc<Segment>,
    pub end: u64,
    pub proven: u64,
    pub controls: u32,
    pub rows: Vec<SealRow>,
    pub recorded: RecordedState,
}

impl Tail {
    /// `end` is the end of the State record.
    pub(crate) fn of_new_segment(segment: Arc<Segment>, end: u64, recorded: RecordedState) -> Tail {
        Tail { segment, end, proven: end, controls: 1, rows: Vec::new(), recorded }
    }
}

/// An error that closes the log for writing, and the jobs of the batch that it has interrupted.
struct Failure {
    error: StorageError,
    staged: Vec<Completion>,
    unstaged: Vec<Job>,
}

impl Failure {
    fn without_jobs(error: StorageError) -> Failure {
        Failure { error, staged: Vec::new(), unstaged: Vec::new() }
    }
}

impl Writer {
    pub fn new(shared: Arc<Shared>, tail: Tail) -> Writer {
        let Tail { segment, end, proven, controls, rows, recorded } = tail;
        let staged = StagedRecords::default();
        let zeros = Zeros::default();
        Writer { shared, segment, end, synced: end, proven, controls, rows, recorded, staged, zeros }
    }

    /// Work until the log is closed or fails. A panic, for example of a callback, fails the log like a failed write, so
    /// that no caller waits forever.
    pub fn run(mut self) {
        let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.serve()));
        if ended.is_err() {
            let source = std::io::Error::other("the thread panicked");
            let error = StorageError::Io { operation: "run the writer of", file: self.shared.disk.path_of(""), source };
            self.fail(Failure::without_jobs(error));
        }
    }

    fn serve(&mut self) {
        loop {
            let work = self.shared.next_work(self.has_unproven_sync());
            let is_closing = matches!(work, Work::Close(_));
            match self.execute(work) {
                Ok(()) if is_closing => return,
                Ok(()) => {}
                Err(failure) => return self.fail(failure),
            }
        }
    }

    /// Do the next piece of work without waiting. False if there was no work, or the log has failed.
    pub fn pump(&mut self) -> bool {
        if self.shared.memory.lock().failed.is_some() {
            return false;
        }
        let Some(work) = self.shared.poll_work(self.has_unproven_sync()) else { return false };
        if let Err(failure) = self.execute(work) {
            self.fail(failure);
            return false;
        }
        true
    }

    fn has_unproven_sync(&self) -> bool {
        self.synced > self.proven
    }

    fn execute(&mut self, work: Work) -> Result<(), Failure> {
        match work {
            Work::Batch(batch) => self.write_batch(batch),
            Work::Mark(committed) | Work::Close(committed) => self.write_mark(committed).map_err(Failure::without_jobs),
        }
    }

    /// Close the log for writing, and pass the error to all callbacks in order.
    fn fail(&mut self, Failure { error, staged, unstaged }: Failure) {
        tracing::error!(%error, "the log failed and is closed for writing");
        let error = Arc::new(error);

        let mut memory = self.shared.memory.lock();
        memory.failed = Some(error.clone());
        let queued = memory.drain();
        let on_failure = std::mem::take(&mut memory.on_failure);
        drop(memory);

        for completion in staged {
            if let Completion::Done(done) = completion {
                done(Err(error.clone()));
            }
        }
        for job in unstaged.into_iter().chain(queued) {
            if let Job::Done(done) = job {
                done(Err(error.clone()));
            }
        }
        for callback in on_failure {
            callback(error.clone());
        }
    }
}
