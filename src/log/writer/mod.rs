//! The writer: turns the queued jobs into records, appends them to the newest, *active* segment, and makes them
//! durable.
//!
//! A sync is slow, so the writer takes all queued jobs as one *batch*. For example, the entries 41 and 42 are queued,
//! each with a callback. The writer
//!
//! 1. *stages* both records: it encodes them in memory,
//! 2. *flushes* them to the file with one vectored write,
//! 3. syncs the file,
//! 4. enters their positions in the log's index in memory, and calls the callbacks in order.
//!
//! After a crash, recovery must know whether a damaged record was durable, or its write was only interrupted. So each
//! record says how far the segment was synced when the record was written: the next batch *proves* that entries 41 and
//! 42 were durable. If no batch follows, the writer appends a *mark* as the proof. That is a small record, which also
//! names the last committed entry.
//!
//! When a segment is full, the writer *seals* it with a table of contents, the Seal record, and continues in a new
//! segment.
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

/// Appends to the log. A log has one writer, and the offsets in it refer to the active segment.
pub struct Writer {
    shared: Arc<Shared>,
    /// The active segment.
    segment: Arc<Segment>,
    /// Offset of the next record.
    end: u64,
    /// Everything below this offset is durable.
    synced: u64,
    /// The written records prove that everything below this offset is durable.
    proven: u64,
    /// The number of *control records* in the segment: votes, truncations, purges, and State and Seal records. Each
    /// record stores this count, so that recovery can tell whether a damaged range held a control record. Other nodes
    /// can replace a lost entry, but not a lost vote.
    controls: u32,
    /// The table of contents so far, for the Seal record of the segment.
    rows: Vec<SealRow>,
    /// The vote, and the last purged, committed and appended entry, as of all staged and written records. The next
    /// segment repeats them in its first record, the State record.
    recorded: RecordedState,
    staged: StagedRecords,
    /// Writes zeros ahead of small batches, which makes their syncs faster.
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
    /// The tail of a new segment, which holds only its State record. That record ends at `end`.
    pub(crate) fn of_new_segment(segment: Arc<Segment>, end: u64, recorded: RecordedState) -> Tail {
        Tail { segment, end, proven: end, controls: 1, rows: Vec::new(), recorded }
    }
}

/// An error that closes the log for writing, and the jobs of the batch that it has interrupted.
struct Failure {
    error: StorageError,
    /// What was left to do for the jobs whose records were staged already.
    staged: Vec<Completion>,
    /// The rest of the batch.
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

    /// Do the next piece of work without waiting, for a writer that has no thread of its own. False if there was no
    /// work, or the log has failed.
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

    /// Whether the last sync went further than any written record says.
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
