//! Removes segments that are no longer needed, or keeps their files as spares for the [reserve](crate::space).
//!
//! A segment is no longer needed when it holds neither an entry of the Raft log nor a live body. Its votes and purges
//! do not matter, because the first record of the next segment repeats them.
//!
//! Truncations do matter. For example, segment 7 holds entry 42, and segment 8 truncates that entry. If only segment 8
//! were removed, a restart would find entry 42 and its body again. So a segment with a truncation is removed only after
//! the older segments with the truncated entries are durably removed.

use std::sync::Arc;

use crate::error::StorageError;
use crate::memory::queue::{Memory, Shared};
use crate::segment::{Segment, segment_name};
use crate::space::{allocate, spare_name};

/// The segments that hold no entry of the Raft log, and are not written any more. They may still hold live bodies.
#[derive(Clone, Copy)]
pub struct UnusedSegments {
    /// The oldest segment with an entry of the Raft log.
    first_with_entries: u32,
    /// The segments before this one are complete, and the index knows all their records.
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
        // A node that waits for a snapshot stores the bodies from its peers behind the entries of its log. So later
        // segments can be unused too.
        let has_only_imports = segment.bounds.is_empty();
        is_complete && (precedes_raft_log || has_only_imports)
    }
}

impl Shared {
    /// Remove those unused segments that hold no live body, and no truncation that is still needed.
    pub fn remove_segments(&self, unused: UnusedSegments) -> Result<(), StorageError> {
        let mut detached = self.detach_segments(unused).into_iter();
        while let Some(segment) = detached.next() {
            if let Err(error) = self.remove_segment(&segment) {
                // Put the remaining segments back: they must still delay the removal of segments that truncate their
                // entries.
                let remaining = std::iter::once(segment).chain(detached);
                self.memory.lock().segments.extend(remaining.map(|segment| (segment.header.sequence, segment)));
                return Err(error);
            }
        }
        Ok(())
    }

    fn remove_segment(&self, segment: &Arc<Segment>) -> Result<(), StorageError> {
        // The removal of the older segments, whose entries this one truncates, must be durable first.
        if segment.bounds.truncates() {
            self.disk.sync_dir().map_err(|e| segment.io("sync the directory of", e))?;
        }
        let name = segment_name(segment.header.sequence);
        self.recycle_or_delete(segment, &name).map_err(|e| segment.io("remove", e))
    }

    /// Take the segments that are not needed out of the shared state, oldest first.
    fn detach_segments(&self, unused: UnusedSegments) -> Vec<Arc<Segment>> {
        let mut memory = self.memory.lock();
        if !memory.imports.is_empty() {
            // Compaction may be moving a body. The index then no longer counts the body in its old segment, but the
            // new copy is not durable yet.
            return Vec::new();
        }

        let candidates: Vec<Arc<Segment>> =
            memory.segments.values().filter(|segment| unused.contains(segment)).cloned().collect();
        let mut detached = Vec::new();
        // The older candidates that stay hold only entries below this index.
        let mut remaining_end = 0;
        for segment in candidates {
            let sequence = segment.header.sequence;
            let is_needed = segment.bounds.truncates_below(remaining_end) || memory.index.live_in(sequence).is_some();
            if is_needed {
                remaining_end = remaining_end.max(segment.bounds.entries_end());
                continue;
            }
            memory.segments.remove(&sequence);
            detached.push(segment);
        }
        detached
    }

    /// Keep the file as a spare if one is wanted and nobody reads the file, or else remove it. After an error the file
    /// still has its name.
    fn recycle_or_delete(&self, segment: &Arc<Segment>, name: &str) -> std::io::Result<()> {
        // A reader may still use the segment, and could not open the file by its name any more.
        segment.file.keep_open()?;

        let has_readers = Arc::strong_count(segment) > 1;
        let has_current_size = segment.header.bytes == self.options.segment_bytes;
        let is_spare_wanted = || self.memory.lock().spares.len() < self.spares_wanted();
        if !has_readers && has_current_size && is_spare_wanted() {
            self.add_spare(|| self.recycle(segment, name))
        } else {
            self.disk.remove(name)
        }
    }

    /// Turn the file of a segment into a spare, and return the spare's name. `None`: the file was removed instead.
    fn recycle(&self, segment: &Segment, name: &str) -> std::io::Result<Option<String>> {
        let spare = spare_name(segment.header.sequence);
        // All blocks of a spare are allocated, so the holes are filled first. On a full disk, the rename does not use
        // the slack, because removing the file frees space too.
        let renamed = allocate(&*segment.file, segment.header.bytes).and_then(|()| self.disk.rename(name, &spare));
        if renamed.is_err() {
            self.disk.remove(name)?;
            return Ok(None);
        }

        // The rename must be durable before the file is overwritten. Otherwise a crash could bring the old name back
        // with the new content.
        if let Err(error) = self.disk.sync_dir() {
            tracing::error!("cannot keep {} as a spare: {error}", segment.path);
            // The old name may come back in a crash, which is harmless as long as the content is unchanged. If the
            // removal fails, the next start finds the spare.
            let _ = self.disk.remove(&spare);
            return Ok(None);
        }
        Ok(Some(spare))
    }
}
