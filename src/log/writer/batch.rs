//! The steps of one batch or mark of the [writer](super).

use keelfs_base::bugs::{self, Bug};

use super::completion::{Completion, complete_entry, complete_import};
use super::{Failure, Writer};
use crate::entry::EntryId;
use crate::error::StorageError;
use crate::memory::queue::{Batch, Job, SYNC_TIMING};

impl Writer {
    /// Write and sync a batch, and call its callbacks. On an error, they are left uncalled in the [`Failure`].
    pub(super) fn write_batch(&mut self, batch: Batch) -> Result<(), Failure> {
        let skips_sync = bugs::is_enabled(Bug::VoteNotSynced) && batch.jobs.iter().all(Job::is_vote_or_callback);

        let mut completions = Vec::with_capacity(batch.jobs.len());
        let mut jobs = batch.jobs.into_iter();
        while let Some(job) = jobs.next() {
            match self.stage_job(job) {
                Ok(completion) => completions.extend(completion),
                Err(error) => return Err(Failure { error, staged: completions, unstaged: jobs.collect() }),
            }
        }

        let written = if skips_sync { self.flush() } else { self.make_durable(batch.committed) };
        if let Err(error) = written {
            return Err(Failure { error, staged: completions, unstaged: Vec::new() });
        }
        self.complete(completions);
        Ok(())
    }

    fn make_durable(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        if committed != self.recorded.committed {
            self.stage_mark(committed)?;
        }
        self.flush()?;
        let unsynced = self.synced..self.end;
        if !unsynced.is_empty() {
            self.zeros.write_ahead(&self.segment, unsynced)?;
        }
        self.sync()
    }

    /// The mark is not synced: if a crash loses it, no acknowledged data is lost, only the proof that the last batch
    /// was durable.
    pub(super) fn write_mark(&mut self, committed: Option<EntryId>) -> Result<(), StorageError> {
        if self.has_unproven_sync() || committed != self.recorded.committed {
            self.stage_mark(committed)?;
            self.flush()?;
        }
        Ok(())
    }

    /// Staging has already advanced `self.end` past the records.
    pub(super) fn flush(&mut self) -> Result<(), StorageError> {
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

    pub(super) fn sync(&mut self) -> Result<(), StorageError> {
        if self.synced >= self.end {
            return Ok(());
        }
        if !bugs::is_enabled(Bug::AcknowledgeBeforeSync) {
            let _timer = self.shared.syncs.begin(SYNC_TIMING);
            self.segment.file.sync_data().map_err(|e| self.segment.io("sync", e))?;
        }
        self.synced = self.end;
        Ok(())
    }

    /// The callbacks are called without the lock.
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
        // The next batch begins in the current segment.
        memory.batch_segment = self.segment.header.sequence;
        drop(memory);

        for done in callbacks {
            done(Ok(()));
        }
    }
}
