//! Deletes or recycles the segments that are no longer needed.
//!
//! A segment is *unused* when it holds no entry of the Raft log. An unused segment is still needed while it holds a
//! live body. Its records of votes and purges do not matter, because the State record of the next segment repeats them.
//! But a segment with a truncation is removed only after the older segments with the truncated entries are durably
//! removed.

use std::io::ErrorKind;
use std::sync::Arc;

use crate::error::StorageError;
use crate::memory::queue::{Memory, Shared};
use crate::segment::{Segment, segment_name};
use crate::space::{allocate, spare_name};

/// Selects the segments that were unused at one moment, and to which the writer had finished appending.
#[derive(Clone, Copy)]
pub struct UnusedSegments {
    /// The sequence of the oldest segment with an entry of the Raft log, or else of the active segment.
    first_with_entries: u32,
    /// The segments below this sequence are complete, and the index knows all their records.
    written_below: u32,
}

impl UnusedSegments {
    pub fn of(memory: &Memory) -> UnusedSegments {
        let first_with_entries = memory.index.first_segment().unwrap_or(memory.active);
        UnusedSegments { first_with_entries, written_below: memory.batch_segment }
    }

    pub fn contains(&self, segment: &Segment) -> bool {
        let sequence = segment.header.sequence;
        let is_complete = sequence < self.written_below;
        let precedes_raft_log = sequence < self.first_with_entries;
        // A node that installs a Raft snapshot stores imports behind the entries of its log. A segment with nothing but
        // imports is unused too, although it is newer than those entries.
        let has_only_imports = segment.bounds.is_empty();
        is_complete && (precedes_raft_log || has_only_imports)
    }
}

impl Shared {
    pub(crate) fn remove_segments(&self, unused: UnusedSegments) -> Result<(), StorageError> {
        let mut detached = self.detach_segments(unused).into_iter();
        while let Some(segment) = detached.next() {
            if let Err(error) = self.remove_segment(&segment) {
                // These files still exist. Put their segments back, so that a later call does not remove a newer
                // segment that truncates their entries.
                let remaining = std::iter::once(segment).chain(detached);
                self.memory.lock().segments.extend(remaining.map(|segment| (segment.header.sequence, segment)));
                return Err(error);
            }
        }
        Ok(())
    }

    fn remove_segment(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        // If this segment truncates entries of older segments, the removal of those segments must be durable first.
        if segment.bounds.truncates() {
            self.disk.sync_dir().map_err(|e| segment.io("sync the directory of", e))?;
        }
        let name = segment_name(segment.header.sequence);
        match self.recycle_or_delete(segment, &name) {
            // Somebody else has deleted the file. An error would keep all later segments on the disk for ever.
            Err(error) if error.kind() == ErrorKind::NotFound => Ok(()),
            removed => removed.map_err(|e| segment.io("remove", e)),
        }
    }

    /// Take the segments that are not needed out of [`Memory::segments`], and return them oldest first.
    fn detach_segments(&self, unused: UnusedSegments) -> Vec<Arc<Segment>> {
        let mut memory = self.memory.lock();
        let has_queued_imports = !memory.imports.is_empty();
        if has_queued_imports {
            // Compaction moves a live body by queuing it as an import. The old segment then seems to have no live body,
            // but holds the only durable copy until the import is written.
            return Vec::new();
        }

        let candidates: Vec<Arc<Segment>> =
            memory.segments.values().filter(|segment| unused.contains(segment)).cloned().collect();
        let mut detached = Vec::new();
        let mut kept_entries_end = 0;
        for segment in candidates {
            let sequence = segment.header.sequence;
            let truncates_kept_entries = segment.bounds.truncates_below(kept_entries_end);
            if truncates_kept_entries || memory.index.live_in(sequence).is_some() {
                kept_entries_end = kept_entries_end.max(segment.bounds.entries_end());
                continue;
            }
            memory.segments.remove(&sequence);
            detached.push(segment);
        }
        detached
    }

    /// After an error other than `NotFound`, the file still has its name.
    fn recycle_or_delete(&self, segment: &Arc<Segment>, name: &str) -> std::io::Result<()> {
        // The name is about to vanish, so hold the file open for readers that still use the segment.
        segment.file.keep_open()?;

        // The segment has left `Memory::segments`, so any reference besides the caller's belongs to a reader.
        let has_readers = Arc::strong_count(segment) > 1;
        let has_current_size = segment.header.bytes == self.options.segment_bytes;
        let is_spare_wanted = || self.memory.lock().spares.len() < self.spares_wanted();
        if !has_readers && has_current_size && is_spare_wanted() {
            self.add_spare(|| self.recycle(segment, name))
        } else {
            self.disk.remove(name)
        }
    }

    /// Returns the spare's name. `None`: the file was removed instead.
    fn recycle(&self, segment: &Segment, name: &str) -> std::io::Result<Option<String>> {
        let spare = spare_name(segment.header.sequence);
        // All blocks of a spare must be allocated, so the holes of freed bodies are filled first. That or the rename
        // may fail, as on a full disk. Then the file is deleted, which frees its space for other uses.
        let renamed = allocate(&*segment.file, segment.header.bytes).and_then(|()| self.disk.rename(name, &spare));
        if renamed.is_err() {
            self.disk.remove(name)?;
            return Ok(None);
        }

        // The writer will overwrite the spare, so the rename must be durable first. Otherwise a crash could bring the
        // segment's old name back with the new content.
        if let Err(error) = self.disk.sync_dir() {
            tracing::error!("cannot keep {} as a spare: {error}", segment.path);
            // If a crash brings the old name back, the content is still that of the segment. If the deletion fails too,
            // the next start finds the spare.
            let _ = self.disk.remove(&spare);
            return Ok(None);
        }
        Ok(Some(spare))
    }
}
