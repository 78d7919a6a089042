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
//! When a segment is full, the writer *seals* it: it appends a Seal record, which is a table of contents, and writes a
//! *trailer* at the end of the file, which points to that record. The next segment begins with a State record, which
//! repeats the vote, and the last purged, committed and appended entry.
//!
//! Invariants:
//!
//! * A callback reports success only after everything that was queued before it is synced.
//! * A new segment is written only after all of the previous one is durable.
//! * After an error, nothing of the batch is acknowledged, no file is written again, and every later call fails.

pub mod create;
mod zeros;

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;

use keelfs_base::bugs::{self, Bug};

use super::entry::EntryId;
use super::error::StorageError;
use super::memory::index::BodyPosition;
use super::memory::queue::{Batch, Done, Job, Memory, SYNC_TIMING, Shared, Work};
use super::segment::Segment;
use super::segment::format::{
    HEADER_BYTES, KEEPS_NOTHING, NO_ID, Position, ROW_BYTES, RecordHeader, RecordKind, RecordedState, SealRow,
    encode_id,
};
use super::segment::staged::StagedRecords;
use create::create_segment;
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
    /// State record repeats them.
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
    pub fn of_new_segment(segment: Arc<Segment>, end: u64, recorded: RecordedState) -> Tail {
        Tail { segment, end, proven: end, controls: 1, rows: Vec::new(), recorded }
    }
}

/// What remains to be done for a job when its batch is durable. A `serial` identifies the job, because a later job may
/// have replaced the entry or the body with the same index.
enum Completion {
    /// Enter the position of an entry in the index.
    Entry { index: u64, serial: u64, position: Position },
    /// Enter the position of an *import*, a body that is stored without its entry, in the index.
    Import { index: u64, serial: u64, position: Position },
    /// Call a callback.
    Done(Done),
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
            self.fail(error, Vec::new(), Vec::new());
        }
    }

    fn serve(&mut self) {
        loop {
            let work = self.shared.next_work(self.has_unproven_sync());
            let is_closing = matches!(work, Work::Close(_));
            let has_succeeded = self.step(work);
            if is_closing || !has_succeeded {
                return;
            }
        }
    }

    /// Do the next piece of work without waiting, for a writer that has no thread of its own. False if there was no
    /// work, or the log has failed.
    pub fn pump(&mut self) -> bool {
        if self.shared.memory.lock().failed.is_some() {
            return false;
        }
        match self.shared.poll_work(self.has_unproven_sync()) {
            Some(work) => self.step(work),
            None => false,
        }
    }

    /// Whether the last sync went further than any written record says.
    fn has_unproven_sync(&self) -> bool {
        self.synced > self.proven
    }

    /// Do one piece of work. False if it has failed, and the log with it.
    fn step(&mut self, work: Work) -> bool {
        match work {
            Work::Batch(batch) => self.write_batch(batch),
            Work::Mark(committed) | Work::Close(committed) => {
                if let Err(error) = self.write_mark(committed) {
                    self.fail(error, Vec::new(), Vec::new());
                    return false;
                }
                true
            }
        }
    }

    /// Write and sync a batch, and call its callbacks. False if it has failed, and the log with it.
    fn write_batch(&mut self, batch: Batch) -> bool {
        // A deliberate bug that the tests must find: a vote is acknowledged without a sync, so a crash can lose it.
        let skips_sync = bugs::is_enabled(Bug::VoteNotSynced) && batch.jobs.iter().all(Job::is_vote_or_callback);

        let mut completions = Vec::with_capacity(batch.jobs.len());
        let mut jobs = batch.jobs.into_iter();
        while let Some(job) = jobs.next() {
            match self.put_job(job) {
                Ok(completion) => completions.extend(completion),
                Err(error) => {
                    self.fail(error, completions, jobs.collect());
                    return false;
                }
            }
        }

        let finished = if skips_sync { self.flush() } else { self.finish_batch(batch.committed) };
        if let Err(error) = finished {
            self.fail(error, completions, Vec::new());
            return false;
        }
        self.complete(completions);
        true
    }

    /// Make the staged records durable, together with a mark if the last committed entry has changed.
    fn finish_batch(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        if committed != self.recorded.committed {
            self.put_mark(committed)?;
        }
        self.flush()?;
        let unsynced = self.synced..self.end;
        if !unsynced.is_empty() {
            self.zeros.write_ahead(&self.segment, unsynced)?;
        }
        self.sync()
    }

    /// Stage the record of a job. Returns what remains to be done after the sync, if anything.
    fn put_job(&mut self, job: Job) -> Result<Option<Completion>, StorageError> {
        match job {
            Job::Entry { id, serial, command, body } => {
                let position = self.put(RecordKind::Entry, id, &command, &body)?;
                self.recorded.last = Some(id);
                Ok(Some(Completion::Entry { index: id.index, serial, position }))
            }
            Job::Import { index, serial, body } => {
                let position = self.put(RecordKind::Import, EntryId { index, ..NO_ID }, &[], &body)?;
                Ok(Some(Completion::Import { index, serial, position }))
            }
            Job::Repair { id, serial, command, body } => {
                let position = self.put(RecordKind::Repair, id, &command, &body)?;
                Ok(Some(Completion::Entry { index: id.index, serial, position }))
            }
            Job::Vote(vote) => {
                self.put(RecordKind::Vote, NO_ID, &vote, &Bytes::new())?;
                self.recorded.vote = Some(vote);
                Ok(None)
            }
            Job::Truncate { last } => {
                // `last` is stored twice: as the record's data, and as its id. Recovery needs the id for a sealed
                // segment, where it reads only the table of contents, which has the ids of records but not their data.
                let id = last.unwrap_or(EntryId { index: KEEPS_NOTHING, ..NO_ID });
                self.put(RecordKind::Truncate, id, &encode_id(last), &Bytes::new())?;
                self.recorded.last = last;
                Ok(None)
            }
            Job::Purge { upto } => {
                self.put(RecordKind::Purge, NO_ID, &encode_id(Some(upto)), &Bytes::new())?;
                self.recorded.purged = Some(upto);
                // If the purge leaves no entry, the log continues after `upto`.
                if self.recorded.last.is_none_or(|last| last.index <= upto.index) {
                    self.recorded.last = Some(upto);
                }
                Ok(None)
            }
            Job::Done(done) => Ok(Some(Completion::Done(done))),
        }
    }

    /// Stage one record. If the segment is full, continue in the next one. A record that is no entry has its data in
    /// `command`.
    fn put(&mut self, kind: RecordKind, id: EntryId, command: &[u8], body: &Bytes) -> Result<Position, StorageError> {
        if !self.fits(&self.next_position(command, body)) {
            self.roll_over()?;
        }
        let position = self.next_position(command, body);
        if !self.fits(&position) {
            return Err(self.segment.io("write", std::io::Error::other("the record is larger than a segment")));
        }

        self.stage(kind, id, position, command, body);
        if kind.has_seal_row() {
            let row = SealRow { kind, id, position };
            self.segment.bounds.add(&row);
            self.rows.push(row);
        }
        Ok(position)
    }

    /// The position that a record with this content would get at the end of the segment.
    fn next_position(&self, command: &[u8], body: &Bytes) -> Position {
        Position {
            segment: self.segment.header.sequence,
            offset: self.end as u32,
            command_bytes: command.len() as u32,
            body_bytes: body.len() as u32,
        }
    }

    /// Whether there is space for this record, and for the Seal record and the trailer after it.
    fn fits(&self, position: &Position) -> bool {
        // The Seal record needs the rows so far, and possibly one more for this record.
        let seal_bytes = HEADER_BYTES + (self.rows.len() + 1) * ROW_BYTES;
        let seal_end = (position.end() + seal_bytes as u64).next_multiple_of(HEADER_BYTES as u64);
        let trailer_end = seal_end + HEADER_BYTES as u64;
        trailer_end <= self.segment.header.bytes
    }

    /// Encode a record for the next flush. The caller has made sure that it fits.
    fn stage(&mut self, kind: RecordKind, id: EntryId, position: Position, command: &[u8], body: &Bytes) {
        self.controls += kind.is_control() as u32;
        let record = RecordHeader {
            kind,
            id,
            durable: self.synced as u32,
            controls: self.controls,
            command_bytes: position.command_bytes,
            body_bytes: position.body_bytes,
            command_crc: crc32c::crc32c(command),
        };
        self.staged.push(&self.segment.header, &position, &record, command, body);
        self.end = position.end();
    }

    /// Write the staged records to the file, without a sync. They end at `self.end`.
    fn flush(&mut self) -> Result<(), StorageError> {
        let mut slices = self.staged.slices();
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if bytes > 0 {
            let from = self.end - bytes as u64;
            self.segment.file.write_at(from, &mut slices).map_err(|e| self.segment.io("write", e))?;
            // The header of each record that was just written contains `synced`, and so proves the last sync.
            self.proven = self.synced;
        }
        drop(slices);
        self.staged.clear();
        Ok(())
    }

    /// Make the flushed records durable.
    fn sync(&mut self) -> Result<(), StorageError> {
        if self.synced >= self.end {
            return Ok(());
        }
        // A deliberate bug that the tests must find skips the sync, so a crash can lose acknowledged entries.
        if !bugs::is_enabled(Bug::AcknowledgeBeforeSync) {
            let _timer = self.shared.syncs.begin(SYNC_TIMING);
            self.segment.file.sync_data().map_err(|e| self.segment.io("sync", e))?;
        }
        self.synced = self.end;
        Ok(())
    }

    fn put_mark(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        self.put(RecordKind::Mark, NO_ID, &encode_id(committed), &Bytes::new())?;
        self.recorded.committed = committed;
        Ok(())
    }

    /// Write a mark, unless the records already say how far the log is durable and committed. The mark is not synced:
    /// if a crash loses it, no acknowledged data is lost, only the proof that the last batch was durable.
    fn write_mark(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        if self.has_unproven_sync() || committed != self.recorded.committed {
            self.put_mark(committed)?;
            self.flush()?;
        }
        Ok(())
    }

    /// Seal this segment and continue in the next one, which is written only after all of this one is durable.
    fn roll_over(&mut self) -> Result<(), StorageError> {
        self.seal()?;
        self.begin_next_segment()
    }

    /// Write the staged records, the Seal record and the trailer, and sync the segment.
    fn seal(&mut self) -> Result<(), StorageError> {
        self.flush()?;

        let seal_offset = self.end as u32;
        let mut encoded_rows = Vec::with_capacity(self.rows.len() * ROW_BYTES);
        for row in self.rows.drain(..) {
            row.encode(&mut encoded_rows);
        }
        let position = self.next_position(&encoded_rows, &Bytes::new());
        self.stage(RecordKind::Seal, NO_ID, position, &encoded_rows, &Bytes::new());
        self.flush()?;

        // Somebody may have deleted, replaced or truncated the file; `loss` then says which. Check now, because writing
        // the trailer restores the length of the file, and would hide a truncation. A failed check counts as no loss.
        let loss = self.segment.loss().unwrap_or_default();

        let trailer = self.segment.header.trailer(seal_offset);
        let trailer_at = self.segment.header.bytes - HEADER_BYTES as u64;
        let written = self.segment.file.write_at(trailer_at, &mut [IoSlice::new(&trailer)]);
        written.map_err(|e| self.segment.io("write", e))?;
        self.sync()?;

        if let Some(loss) = loss {
            // Keep the file open, because its descriptor may be the only way to the data.
            self.shared.memory.lock().lost_before_seal.insert(self.segment.header.sequence, loss);
        } else {
            // Close the file. Readers open it again by its name.
            self.segment.release();
        }
        Ok(())
    }

    /// Create the next segment, and make it the active one.
    fn begin_next_segment(&mut self) -> Result<(), StorageError> {
        // A spare is a preallocated file. If there is none, the guard keeps other threads from spending the disk's last
        // free bytes on a new spare while this segment is allocated.
        let (spare, allocation_guard) = self.shared.take_spare();
        let uses_spare = spare.is_some();
        let sequence = self.segment.header.sequence + 1;
        let (segment, end) = create_segment(&*self.shared.disk, &self.shared.options, spare, sequence, &self.recorded)?;
        drop(allocation_guard);

        let mut memory = self.shared.memory.lock();
        memory.active = sequence;
        memory.active_free_bytes = segment.free_bytes(end, 0);
        if uses_spare {
            memory.segments_in_progress -= 1;
        }
        memory.segments.insert(sequence, segment.clone());

        // The new segment holds only its State record, which is a control record and is durable.
        self.segment = segment;
        self.end = end;
        self.synced = end;
        self.proven = end;
        self.controls = 1;
        self.zeros = Zeros::default();
        Ok(())
    }

    /// After the sync: enter the positions of the records in the index, then call the callbacks without the lock.
    fn complete(&mut self, completions: Vec<Completion>) {
        let mut memory = self.shared.memory.lock();
        let mut callbacks = Vec::new();
        for completion in completions {
            match completion {
                Completion::Entry { index, serial, position } => complete_entry(&mut memory, index, serial, position),
                Completion::Import { index, serial, position } => complete_import(&mut memory, index, serial, position),
                Completion::Done(done) => callbacks.push(done),
            }
        }
        // Entries stay in the cache at least until they are durable, so it may be over its limit.
        memory.cache.evict();
        memory.active_free_bytes = self.segment.free_bytes(self.end, self.rows.len());
        // The index now knows all written records, and the next batch begins in this segment. A reclaim may remove only
        // older segments, because it learns from the index which records are needed.
        memory.batch_segment = self.segment.header.sequence;
        drop(memory);

        for done in callbacks {
            done(Ok(()));
        }
    }

    /// Close the log for writing, and pass the error to all callbacks in order. `completions` are from the jobs of the
    /// batch that were staged already, and `unstaged` is the rest of the batch.
    fn fail(&mut self, error: StorageError, completions: Vec<Completion>, unstaged: Vec<Job>) {
        tracing::error!(%error, "the log failed and is closed for writing");
        let error = Arc::new(error);

        let mut memory = self.shared.memory.lock();
        memory.failed = Some(error.clone());
        let queued = memory.drain();
        let on_failure = std::mem::take(&mut memory.on_failure);
        drop(memory);

        for completion in completions {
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

/// Enter the position of a durable entry in the index. If the entry was truncated or replaced while it was queued, its
/// body goes to the list of *dead* bodies instead, whose space is freed later.
fn complete_entry(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    let is_current = memory.cache.set_durable(index, serial);
    if is_current {
        memory.index.set_entry_position(index, position);
        memory.durable_next = memory.durable_next.max(index + 1);
    } else if position.body_bytes > 0 {
        memory.index.dead.push(position);
    }
}

/// Enter the position of a durable import in the index. If a newer import of that index was queued meanwhile, the
/// written body is dead instead.
fn complete_import(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    let is_current = memory.imports.get(&index).is_some_and(|queued| queued.serial == serial);
    if is_current {
        memory.imports.remove(&index);
        memory.index.set_body(index, BodyPosition { kind: RecordKind::Import, position });
    } else {
        memory.index.dead.push(position);
    }
}
