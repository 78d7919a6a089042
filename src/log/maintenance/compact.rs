//! Compaction: rewrites the live bodies of unused segments that are mostly dead, so that these segments can be removed.
//!
//! Small dead bodies get no holes, so they keep their blocks as long as anything in their segment is live. Compaction
//! verifies the live bodies, and appends them to the log as imports. When these are durable, the old segment is
//! removed.
//!
//! One call writes a bounded number of bytes, and queues only some of them at a time, so that appends are not delayed
//! much. It starts with the segments that have the fewest live bytes, because they free the most space per written byte
//! (Rosenblum and Ousterhout, "The Design and Implementation of a Log-Structured File System", section 3.5).
//!
//! If the disk is nearly full, users who delete files are waiting for the space. Then a segment is compacted as soon as
//! an eighth of it is dead, although each freed byte may cost seven written ones.
//!
//! A damaged body is not moved. It keeps its segment from being removed until the body is repaired.

use std::sync::Arc;

use bytes::Bytes;

use super::remove::UnusedSegments;
use crate::Log;
use crate::error::StorageError;
use crate::memory::index::BodyPosition;
use crate::memory::queue::{Memory, Shared};
use crate::segment::Segment;
use crate::segment::format::{ROW_BYTES, RecordKind, SealRow};
use crate::segment::seal::readable_rows;
use keelfs_base::limits::BODY_BYTES_MAX;

/// Live bytes that one call rewrites at most, unless its first segment alone has more.
const ROUND_BYTES_MAX: u64 = 32 << 20;
const CHUNK_BYTES: usize = 1 << 20;
/// Less than a 256th of a segment is never worth freeing, however few bytes are live.
const GAIN_DIVISOR: u64 = 256;
const NEARLY_FULL_SEGMENTS: u64 = 2;
const GAIN_DIVISOR_WHEN_NEARLY_FULL: u64 = 8;
/// Each segment ends with empty space, where the next record did not fit: up to about one largest body. That space
/// counts as dead, but compaction cannot gain it, because new segments end in the same way. This limit is above it,
/// which matters for small segments.
const GAIN_BYTES_WHEN_NEARLY_FULL: u64 = 2 * BODY_BYTES_MAX as u64;

/// How eagerly segments are compacted. The value is the number of live bytes that may be written to free a dead byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    Cheap = 1,
    /// For a disk that has little else to do.
    Thorough = 3,
}

#[derive(PartialEq, Eq)]
pub(super) enum Stopped {
    Finished,
    /// The disk has no space for the next segment's live bodies.
    OutOfSpace,
    /// With the next segment, the call would write more than [`ROUND_BYTES_MAX`]. A further call can continue.
    AtLimit,
}

struct BodyToMove {
    index: u64,
    from: BodyPosition,
    content: Bytes,
}

struct Candidate {
    segment: Arc<Segment>,
    /// The bytes that compaction would write: the live records and their rows.
    live_bytes: u64,
}

impl Log {
    pub(super) fn compact(&self, unused: UnusedSegments, compaction: Compaction) -> Result<Stopped, StorageError> {
        let mut written = 0;
        for Candidate { segment, live_bytes } in self.shared.worth_compacting(unused, compaction) {
            if written > 0 && written + live_bytes > ROUND_BYTES_MAX {
                return Ok(Stopped::AtLimit);
            }
            if !self.shared.has_space_for(live_bytes) {
                return Ok(Stopped::OutOfSpace);
            }

            match self.move_live_bodies(&segment, &mut written) {
                Err(damaged @ (StorageError::Damaged { .. } | StorageError::NoBody { .. })) => {
                    tracing::warn!(file = segment.path, "cannot compact this segment: {damaged}");
                }
                other => other?,
            }

            // On a full disk, the next candidate may need the space of the emptied segment. Drop the segment first: its
            // file can become a spare only if nothing else refers to it.
            drop(segment);
            let is_disk_full = self.shared.free_space().free == 0;
            if is_disk_full {
                self.shared.remove_segments(unused)?;
            }
        }
        Ok(Stopped::Finished)
    }

    /// The moved bodies are durable on return. The bytes of each finished chunk are added to `written`, so they count
    /// even if a later chunk fails.
    fn move_live_bodies(&self, segment: &Arc<Segment>, written: &mut u64) -> Result<(), StorageError> {
        let mut rows = readable_rows(segment)?.into_iter().peekable();
        while rows.peek().is_some() {
            let chunk = self.shared.read_live_chunk(segment, &mut rows)?;
            if chunk.is_empty() {
                continue;
            }

            let chunk_bytes: usize = chunk.iter().map(|body| body.content.len()).sum();
            self.submit_and_wait(|memory| queue_moves(memory, chunk))?;
            *written += chunk_bytes as u64;
        }
        Ok(())
    }
}

/// Queue bodies to be rewritten, except those that have moved or died since they were read.
fn queue_moves(memory: &mut Memory, bodies: Vec<BodyToMove>) {
    for body in bodies {
        if memory.index.body(body.index) == Some(body.from) {
            memory.import(body.index, body.content);
        }
    }
}

impl Shared {
    /// The reserve's last segment is the *last resort*, in which the node must still be able to store its votes. So
    /// compaction may take only a part of it. It cannot count on winning that space back: a compacted segment with
    /// holes frees fewer bytes than a new segment needs.
    fn has_space_for(&self, live_bytes: u64) -> bool {
        let space = self.free_space();
        let segment_bytes = self.options.segment_bytes;
        let active_free_bytes = self.memory.lock().active_free_bytes;
        let needed = live_bytes + live_bytes / 4;

        let avoids_last_resort = needed <= space.with_reserve;
        // The writer may already be appending to the last resort.
        let fits_well_in_active_segment = needed + segment_bytes / 4 <= active_free_bytes;
        // The last resort may still be empty.
        let takes_little_of_last_resort = needed <= segment_bytes / 4 && space.all >= segment_bytes;
        avoids_last_resort || fits_well_in_active_segment || takes_little_of_last_resort
    }

    fn read_live_chunk(
        &self,
        segment: &Segment,
        rows: &mut impl Iterator<Item = SealRow>,
    ) -> Result<Vec<BodyToMove>, StorageError> {
        let mut chunk = Vec::new();
        let mut chunk_bytes = 0;
        while chunk_bytes < CHUNK_BYTES {
            let Some(row) = rows.next() else { break };
            if let Some(body) = self.read_if_live(segment, &row)? {
                chunk_bytes += body.content.len();
                chunk.push(body);
            }
        }
        Ok(chunk)
    }

    fn read_if_live(&self, segment: &Segment, row: &SealRow) -> Result<Option<BodyToMove>, StorageError> {
        let kind = match row.kind {
            // The index lists a repaired entry like any other entry.
            RecordKind::Entry | RecordKind::Repair => RecordKind::Entry,
            RecordKind::Import => RecordKind::Import,
            _ => return Ok(None),
        };
        let index = row.id.index;
        let from = BodyPosition { kind, position: row.position };
        let is_live = self.memory.lock().index.body(index) == Some(from);
        if !is_live {
            return Ok(None);
        }
        let content = segment.read_body(&row.position, kind, index, 0, row.position.body_bytes)?;
        Ok(Some(BodyToMove { index, from, content }))
    }

    fn worth_compacting(&self, unused: UnusedSegments, compaction: Compaction) -> Vec<Candidate> {
        let mut candidates = self.candidates(unused);
        let is_nearly_full = self.free_space().free < NEARLY_FULL_SEGMENTS * self.options.segment_bytes;
        candidates.retain(|candidate| {
            let dead_bytes = candidate.dead_bytes();
            dead_bytes >= candidate.gain_min(compaction)
                || (is_nearly_full && dead_bytes >= candidate.gain_min_when_nearly_full())
        });
        candidates.sort_by_key(|candidate| (candidate.live_bytes, candidate.segment.header.sequence));
        candidates
    }

    /// The unused segments that have live bodies, and could be removed once those bodies have moved.
    fn candidates(&self, unused: UnusedSegments) -> Vec<Candidate> {
        let memory = self.memory.lock();
        let mut candidates = Vec::new();
        // One more than the highest entry index in the segments that the loop has passed.
        let mut older_end = 0;
        for (sequence, segment) in memory.segments.iter().filter(|(_, segment)| unused.contains(segment)) {
            // A segment that truncates entries of an older segment must stay, so compacting it frees nothing.
            let is_removable = !segment.bounds.truncates_below(older_end);
            older_end = older_end.max(segment.bounds.entries_end());

            if is_removable && let Some(live) = memory.index.live_in(*sequence) {
                let live_bytes = live.bytes + live.bodies * ROW_BYTES as u64;
                candidates.push(Candidate { segment: segment.clone(), live_bytes });
            }
        }
        candidates
    }
}

impl Candidate {
    fn dead_bytes(&self) -> u64 {
        let allocated_bytes = self.segment.file.allocated().unwrap_or(self.segment.header.bytes);
        allocated_bytes.saturating_sub(self.live_bytes)
    }

    /// The least gain that is worth rewriting the live bytes.
    fn gain_min(&self, compaction: Compaction) -> u64 {
        let written_per_freed_byte_max = compaction as u64;
        (self.live_bytes / written_per_freed_byte_max).max(self.segment.header.bytes / GAIN_DIVISOR)
    }

    fn gain_min_when_nearly_full(&self) -> u64 {
        GAIN_BYTES_WHEN_NEARLY_FULL.max(self.segment.header.bytes / GAIN_DIVISOR_WHEN_NEARLY_FULL)
    }
}
