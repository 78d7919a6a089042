//! The writer: it takes everything that is queued, writes it with one vectored write, syncs once, and then calls the
//! callbacks in order.
//!
//! After an error, nothing of the batch is acknowledged, no file is written again, and every later call fails.

pub mod create;
mod zeros;

use std::io::IoSlice;
use std::sync::Arc;

use bytes::Bytes;

use keelfs_base::bugs::{self, Bug};

use super::entry::EntryId;
use super::error::StorageError;
use super::memory::index::BodyPosition;
use super::memory::queue::{Batch, Done, Job, Memory, Shared, Work};
use super::segment::Segment;
use super::segment::format::{
    HEADER_BYTES, NO_ID, Position, ROW_BYTES, RecordHeader, RecordKind, RecordedState, SealRow, encode_id,
};
use super::segment::staged::StagedRecords;
use create::create_segment;
use zeros::Zeros;

pub struct Writer {
    shared: Arc<Shared>,
    segment: Arc<Segment>,
    /// Offset of the next record.
    end: u64,
    /// Everything below this offset is durable.
    synced: u64,
    /// The largest `durable` position in a record of this segment.
    marked: u64,
    controls: u32,
    /// The rows of the next Seal record.
    rows: Vec<SealRow>,
    recorded: RecordedState,
    staged: StagedRecords,
    zeros: Zeros,
}

/// Where the writer continues after recovery.
pub struct Tail {
    pub segment: Arc<Segment>,
    pub end: u64,
    pub marked: u64,
    pub controls: u32,
    pub rows: Vec<SealRow>,
    pub recorded: RecordedState,
}

/// What a batch contains. The index learns the positions when the batch is durable.
enum Completion {
    Entry { index: u64, serial: u64, position: Position },
    Import { index: u64, serial: u64, position: Position },
    Done(Done),
}

impl Writer {
    pub fn new(shared: Arc<Shared>, tail: Tail) -> Writer {
        let Tail { segment, end, marked, controls, rows, recorded } = tail;
        let (staged, zeros) = Default::default();
        Writer { shared, segment, end, synced: end, marked, controls, rows, recorded, staged, zeros }
    }

    /// Work until the log is closed or fails. A panic, for example of a callback, fails the log like a failed write, so
    /// that no caller waits forever.
    pub fn run(mut self) {
        let ended = std::panic::catch_unwind(std::panic::AssertUnwindSafe(|| self.serve()));
        if ended.is_err() {
            let (operation, file) = ("run the writer of", self.shared.disk.path_of(""));
            let source = std::io::Error::other("the thread panicked");
            self.fail(StorageError::Io { operation, file, source }, Vec::new(), Vec::new());
        }
    }

    fn serve(&mut self) {
        loop {
            let (work, closing) = match self.shared.next_work(self.is_unmarked()) {
                Work::Close(committed) => (Work::Mark(committed), true),
                work => (work, false),
            };
            if !self.step(work) || closing {
                return;
            }
        }
    }

    /// Do the queued work. False if there was none or the log has failed.
    pub fn pump(&mut self) -> bool {
        if self.shared.memory.lock().failed.is_some() {
            return false;
        }
        match self.shared.poll_work(self.is_unmarked()) {
            Some(work) => self.step(work),
            None => false,
        }
    }

    fn is_unmarked(&self) -> bool {
        self.synced > self.marked
    }

    fn step(&mut self, work: Work) -> bool {
        match work {
            Work::Batch(batch) => self.write_batch(batch),
            Work::Mark(committed) | Work::Close(committed) => match self.write_mark(committed) {
                Ok(()) => true,
                Err(error) => self.fail(error, Vec::new(), Vec::new()),
            },
        }
    }

    fn write_batch(&mut self, batch: Batch) -> bool {
        let mut written = Vec::with_capacity(batch.jobs.len());
        let unsynced = bugs::is_enabled(Bug::VoteNotSynced) && batch.jobs.iter().all(Job::is_vote_or_callback);
        let mut jobs = batch.jobs.into_iter();
        while let Some(job) = jobs.next() {
            match self.write_job(job) {
                Ok(one) => written.extend(one),
                Err(error) => return self.fail(error, written, jobs.collect()),
            }
        }
        let finished = if unsynced { self.flush() } else { self.finish_batch(batch.committed) };
        match finished {
            Ok(()) => self.complete(written),
            Err(error) => self.fail(error, written, Vec::new()),
        }
    }

    fn finish_batch(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        if committed != self.recorded.committed {
            self.put_mark(committed)?;
        }
        self.flush()?;
        if self.synced < self.end {
            self.zeros.write_ahead(&self.segment, self.synced..self.end)?;
        }
        self.sync()
    }

    fn write_job(&mut self, job: Job) -> Result<Option<Completion>, StorageError> {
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
                let id = last.unwrap_or(EntryId { index: u64::MAX, ..NO_ID });
                self.put(RecordKind::Truncate, id, &encode_id(last), &Bytes::new())?;
                self.recorded.last = last;
                Ok(None)
            }
            Job::Purge { upto } => {
                self.put(RecordKind::Purge, NO_ID, &encode_id(Some(upto)), &Bytes::new())?;
                self.recorded.purged = Some(upto);
                self.recorded.last = self.recorded.last.filter(|last| last.index > upto.index).or(Some(upto));
                Ok(None)
            }
            Job::Done(done) => Ok(Some(Completion::Done(done))),
        }
    }

    /// Stage one record. If the segment is full, continue in the next one.
    fn put(&mut self, kind: RecordKind, id: EntryId, command: &[u8], body: &Bytes) -> Result<Position, StorageError> {
        if !self.fits(&self.position(command, body)) {
            self.roll()?;
        }
        let position = self.position(command, body);
        if !self.fits(&position) {
            return Err(self.segment.io("write", std::io::Error::other("the record is larger than a segment")));
        }
        self.stage(kind, id, position, command, body);
        if matches!(kind, RecordKind::Entry | RecordKind::Import | RecordKind::Truncate | RecordKind::Repair) {
            let row = SealRow { kind, id, position };
            self.segment.bounds.add(&row);
            self.rows.push(row);
        }
        Ok(position)
    }

    fn position(&self, command: &[u8], body: &Bytes) -> Position {
        Position {
            segment: self.segment.header.sequence,
            offset: self.end as u32,
            command_bytes: command.len() as u32,
            body_bytes: body.len() as u32,
        }
    }

    /// Whether there is space for this record and for the Seal record after it.
    fn fits(&self, position: &Position) -> bool {
        let rows = (self.rows.len() + 1) * ROW_BYTES;
        let seal = (position.end() + (HEADER_BYTES + rows) as u64).next_multiple_of(HEADER_BYTES as u64);
        seal + HEADER_BYTES as u64 <= self.segment.header.bytes
    }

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

    /// Write the staged records, which end at `end`.
    fn flush(&mut self) -> Result<(), StorageError> {
        let mut slices = self.staged.slices();
        let bytes: usize = slices.iter().map(|slice| slice.len()).sum();
        if bytes > 0 {
            let from = self.end - bytes as u64;
            self.segment.file.write_at(from, &mut slices).map_err(|e| self.segment.io("write", e))?;
            self.marked = self.synced;
        }
        drop(slices);
        self.staged.clear();
        Ok(())
    }

    fn sync(&mut self) -> Result<(), StorageError> {
        if self.synced < self.end {
            if bugs::is_enabled(Bug::AcknowledgeBeforeSync) {
                self.synced = self.end;
                return Ok(());
            }
            let timed = self.shared.syncs.begin(0);
            self.segment.file.sync_data().map_err(|e| self.segment.io("sync", e))?;
            drop(timed);
            self.synced = self.end;
        }
        Ok(())
    }

    fn put_mark(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        self.put(RecordKind::Mark, NO_ID, &encode_id(committed), &Bytes::new())?;
        self.recorded.committed = committed;
        Ok(())
    }

    /// Record how far the log is durable. Not synced, because recovery does not depend on it: it only proves that
    /// damage before this point is corruption and not a torn write.
    fn write_mark(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        if self.is_unmarked() || committed != self.recorded.committed {
            self.put_mark(committed)?;
            self.flush()?;
        }
        Ok(())
    }

    /// Seal this segment and continue in the next one, which is written only after all of this one is durable.
    fn roll(&mut self) -> Result<(), StorageError> {
        self.flush()?;
        let seal = self.end as u32;
        let mut rows = Vec::with_capacity(self.rows.len() * ROW_BYTES);
        self.rows.drain(..).for_each(|row| row.encode(&mut rows));
        let position = self.position(&rows, &Bytes::new());
        self.stage(RecordKind::Seal, NO_ID, position, &rows, &Bytes::new());
        self.flush()?;
        // Before the trailer gives a truncated file its length back.
        let loss = self.segment.loss().unwrap_or_default();
        let trailer = self.segment.header.trailer(seal);
        let at = self.segment.header.bytes - HEADER_BYTES as u64;
        let written = self.segment.file.write_at(at, &mut [IoSlice::new(&trailer)]);
        written.map_err(|e| self.segment.io("write", e))?;
        self.sync()?;
        if let Some(loss) = loss {
            // The descriptor stays open, because it may be the only way to the data.
            self.shared.memory.lock().lost_before_seal.insert(self.segment.header.sequence, loss);
        } else {
            self.segment.release();
        }
        let (spare, creating) = self.shared.take_spare();
        let was_spare = u64::from(spare.is_some());
        let sequence = self.segment.header.sequence + 1;
        let (segment, end) = create_segment(&*self.shared.disk, &self.shared.options, spare, sequence, &self.recorded)?;
        drop(creating);
        let mut memory = self.shared.memory.lock();
        memory.active = sequence;
        memory.active_free_bytes = segment.free_bytes(end, 0);
        memory.segments_in_progress -= was_spare;
        memory.segments.insert(sequence, segment.clone());
        (self.segment, self.end, self.synced, self.marked, self.controls) = (segment, end, end, end, 1);
        self.zeros = Zeros::default();
        Ok(())
    }

    /// After the sync: publish the positions of the records, then call the callbacks.
    fn complete(&mut self, written: Vec<Completion>) -> bool {
        let mut memory = self.shared.memory.lock();
        let mut calls = Vec::new();
        for one in written {
            match one {
                Completion::Entry { index, serial, position } => entry_durable(&mut memory, index, serial, position),
                Completion::Import { index, serial, position } => import_durable(&mut memory, index, serial, position),
                Completion::Done(done) => calls.push(done),
            }
        }
        memory.cache.evict();
        memory.active_free_bytes = self.segment.free_bytes(self.end, self.rows.len());
        memory.batch_segment = self.segment.header.sequence;
        drop(memory);
        calls.into_iter().for_each(|done| done(Ok(())));
        true
    }

    /// Close the log for writing, and pass the error to all callbacks in order.
    fn fail(&mut self, error: StorageError, written: Vec<Completion>, rest: Vec<Job>) -> bool {
        tracing::error!(%error, "the log failed and is closed for writing");
        let error = Arc::new(error);
        let mut memory = self.shared.memory.lock();
        memory.failed = Some(error.clone());
        let queued = memory.drain();
        let on_failure = std::mem::take(&mut memory.on_failure);
        drop(memory);
        let waiting =
            written.into_iter().filter_map(|one| if let Completion::Done(done) = one { Some(done) } else { None });
        let later =
            rest.into_iter().chain(queued).filter_map(|job| if let Job::Done(done) = job { Some(done) } else { None });
        waiting.chain(later).for_each(|done| done(Err(error.clone())));
        on_failure.into_iter().for_each(|call| call(error.clone()));
        false
    }
}

fn entry_durable(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    if memory.cache.set_durable(index, serial) {
        memory.index.entry_written(index, position);
        memory.durable_next = memory.durable_next.max(index + 1);
    } else if position.body_bytes > 0 {
        memory.index.dead.push(position);
    }
}

fn import_durable(memory: &mut Memory, index: u64, serial: u64, position: Position) {
    if memory.imports.get(&index).is_some_and(|(newest, _)| *newest == serial) {
        memory.imports.remove(&index);
        memory.index.set_body(index, BodyPosition { kind: RecordKind::Import, position });
    } else {
        memory.index.dead.push(position);
    }
}
