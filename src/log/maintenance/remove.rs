//! Removes segments that are no longer needed, or keeps their files as spares.
//!
//! A segment with a truncation is removed only after the older segments with the truncated entries. Otherwise a crash
//! could leave these entries and their bodies without the record that removes them. Everything else that a removed
//! segment recorded is repeated at the start of the next one.

use std::sync::Arc;

use crate::error::StorageError;
use crate::memory::queue::{Memory, Shared};
use crate::segment::{Segment, segment_name};
use crate::space::{allocate, spare_name};

/// The segments that hold no entry of the Raft log, and are not written any more.
#[derive(Clone, Copy)]
pub struct UnusedSegments {
    first_with_entries: u32,
    written_below: u32,
}

impl UnusedSegments {
    pub fn of(memory: &Memory) -> UnusedSegments {
        let first_with_entries = memory.index.first_segment().unwrap_or(memory.active);
        UnusedSegments { first_with_entries, written_below: memory.batch_segment }
    }

    /// A node that waits for a snapshot stores the bodies from its peers behind the entries of its log.
    pub fn contains(&self, segment: &Segment) -> bool {
        let (sequence, has_only_imports) = (segment.header.sequence, segment.bounds.is_empty());
        sequence < self.written_below && (sequence < self.first_with_entries || has_only_imports)
    }
}

impl Shared {
    /// Remove those of the segments that are not needed.
    pub fn remove_segments(&self, unused: UnusedSegments) -> Result<(), StorageError> {
        let mut detached = self.detach_segments(unused).into_iter();
        while let Some(segment) = detached.next() {
            if let Err(error) = self.remove_segment(&segment) {
                // The segments that stay must still delay the removal of those that truncate their entries.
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
        self.retire(segment, &segment_name(segment.header.sequence)).map_err(|e| segment.io("remove", e))
    }

    /// Take the segments that are not needed out of the shared state, oldest first.
    fn detach_segments(&self, unused: UnusedSegments) -> Vec<Arc<Segment>> {
        let mut memory = self.memory.lock();
        if !memory.imports.is_empty() {
            // The index already has the new position of a body that is being moved, but the body is not durable there
            // yet.
            return Vec::new();
        }
        let candidates: Vec<Arc<Segment>> =
            memory.segments.values().filter(|segment| unused.contains(segment)).cloned().collect();
        let mut detached = Vec::new();
        // The remaining older segments hold only entries below this index.
        let mut remaining_end = 0;
        for segment in candidates {
            let sequence = segment.header.sequence;
            if segment.bounds.truncates_below(remaining_end) || memory.index.live_in(sequence).is_some() {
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
    fn retire(&self, segment: &Arc<Segment>, name: &str) -> std::io::Result<()> {
        segment.file.keep_open()?;
        let is_reusable = Arc::strong_count(segment) == 1
            && segment.header.bytes == self.options.segment_bytes
            && self.memory.lock().spares.len() < self.spares_wanted();
        if is_reusable { self.add_spare(|| self.recycle(segment, name)) } else { self.disk.remove(name) }
    }

    /// Returns the name of the spare. `None`: the file was removed instead.
    fn recycle(&self, segment: &Segment, name: &str) -> std::io::Result<Option<String>> {
        let spare = spare_name(segment.header.sequence);
        // All blocks of a spare are allocated, so its holes are filled. The slack is not used for the rename, because
        // removing the file frees space too.
        let is_renamed =
            allocate(&*segment.file, segment.header.bytes).is_ok() && self.disk.rename(name, &spare).is_ok();
        if !is_renamed {
            return self.disk.remove(name).map(|()| None);
        }
        // Before the file is overwritten. Otherwise a crash could bring the old name back with the new content.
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
