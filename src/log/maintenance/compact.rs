//! Compaction: rewrites the live bodies of segments that are mostly dead, so that these segments can be removed.
//!
//! The space of a large dead body is released in place, by a hole. Small dead bodies keep their blocks as long as
//! anything in their segment is live. For example, a segment of 64 MiB holds thousands of small files, and all but one
//! are deleted. Compaction reads and verifies the live bodies of such a segment and queues them as imports, like bodies
//! from a peer. From then on the index has their new position. The segment is removed when they are durable there.
//!
//! One call writes a bounded number of bytes, and queues only some of them at a time, so that appends are not delayed
//! much. It starts with the segments that have the fewest live bytes, because they free the most space per written byte
//! (Rosenblum and Ousterhout, "The Design and Implementation of a Log-Structured File System", section 3.5, discusses
//! the trade-off).
//!
//! If the disk is nearly full, segments with fewer dead bytes are compacted too, because users who delete files wait
//! for the space. Then one freed byte may cost seven written ones.
//!
//! A body that does not verify stays in place for the scrub to repair, and so does its segment.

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

/// Live bytes that one call rewrites at most.
const ROUND_BYTES_MAX: u64 = 32 << 20;
/// Bytes that are read and queued at a time.
const CHUNK_BYTES: usize = 1 << 20;
/// A segment is compacted only if at least a 256th of it is dead.
const GAIN_DIVISOR: u64 = 256;
/// The disk is nearly full if it has space for fewer segments than this.
const NEARLY_FULL_SEGMENTS: u64 = 2;
/// On a nearly full disk, a segment is also compacted if an eighth of it is dead, however much is live.
const GAIN_DIVISOR_WHEN_NEARLY_FULL: u64 = 8;
/// The rule for a nearly full disk also requires this many dead bytes. The unused end of a segment, where the next
/// record did not fit, counts as dead, but is no gain.
const GAIN_BYTES_WHEN_NEARLY_FULL: u64 = 2 * BODY_BYTES_MAX as u64;

/// How eagerly segments are compacted. The value is the number of live bytes that may be written to free a dead byte.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Compaction {
    Cheap = 1,
    /// For a disk that has little else to do.
    Thorough = 3,
}

/// A live body that is to be rewritten.
struct BodyToMove {
    index: u64,
    from: BodyPosition,
    content: Bytes,
}

/// A segment that compaction could free.
struct Candidate {
    segment: Arc<Segment>,
    /// The bytes that compaction would write: the live records, and their rows in a Seal record.
    live_bytes: u64,
}

impl Log {
    /// Compact some of these segments, up to the limit of one call. Returns whether there is more to do.
    pub(super) fn compact(&self, unused: UnusedSegments, compaction: Compaction) -> Result<bool, StorageError> {
        let mut written = 0;
        for Candidate { segment, live_bytes } in self.shared.worth_compacting(unused, compaction) {
            if written > 0 && written + live_bytes > ROUND_BYTES_MAX {
                return Ok(true);
            }
            if !self.shared.has_space_for(live_bytes) {
                return Ok(false);
            }

            match self.move_live_bodies(&segment, &mut written) {
                Err(damaged @ (StorageError::Damaged { .. } | StorageError::NoBody { .. })) => {
                    tracing::warn!(file = segment.path, "cannot compact this segment: {damaged}");
                }
                other => other?,
            }

            // On a full disk, free the space right away. A segment can become a spare only if nothing else refers to
            // it.
            drop(segment);
            if self.shared.free_space().free == 0 {
                self.shared.remove_segments(unused)?;
            }
        }
        Ok(false)
    }

    /// Rewrite all live bodies of a segment; they are durable on return. Adds their bytes to `written`, also before an
    /// error.
    fn move_live_bodies(&self, segment: &Arc<Segment>, written: &mut u64) -> Result<(), StorageError> {
        let mut rows = readable_rows(segment)?.into_iter().peekable();
        while rows.peek().is_some() {
            let mut chunk = Vec::new();
            let mut chunk_bytes = 0;
            while chunk_bytes < CHUNK_BYTES {
                let Some(row) = rows.next() else { break };
                if let Some(body) = self.shared.read_if_live(segment, &row)? {
                    chunk_bytes += body.content.len();
                    chunk.push(body);
                }
            }
            if chunk.is_empty() {
                continue;
            }

            self.barrier(|memory| queue_moves(memory, chunk))?;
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
    /// Whether there is space to rewrite `live_bytes`.
    ///
    /// The last segment of the reserve must not be used up. The compacted segment is removed afterwards, but because of
    /// its holes that may free less than a whole segment. So compaction begins the last segment only if most of it
    /// stays free.
    fn has_space_for(&self, live_bytes: u64) -> bool {
        let space = self.free_space();
        let segment_bytes = self.options.segment_bytes;
        let active_free_bytes = self.memory.lock().active_free_bytes;
        // With a margin of a quarter.
        let needed = live_bytes + live_bytes / 4;

        let fits_before_last_segment = needed <= space.with_reserve;
        let fits_well_in_active_segment = needed + segment_bytes / 4 <= active_free_bytes;
        let takes_little_of_last_segment = needed <= segment_bytes / 4 && space.all >= segment_bytes;
        fits_before_last_segment || fits_well_in_active_segment || takes_little_of_last_segment
    }

    /// Read and verify the body of this record. `None` if the index does not refer to it.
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

    /// The unused segments that are worth compacting, in ascending order of their live bytes.
    fn worth_compacting(&self, unused: UnusedSegments, compaction: Compaction) -> Vec<Candidate> {
        let mut candidates = self.candidates(unused);
        let is_nearly_full = self.free_space().free < NEARLY_FULL_SEGMENTS * self.options.segment_bytes;
        candidates.retain(|candidate| candidate.is_worth_compacting(compaction, is_nearly_full));
        candidates.sort_by_key(|candidate| (candidate.live_bytes, candidate.segment.header.sequence));
        candidates
    }

    /// The unused segments that only their live bodies keep from being removed.
    fn candidates(&self, unused: UnusedSegments) -> Vec<Candidate> {
        let memory = self.memory.lock();
        let mut candidates = Vec::new();
        // The older unused segments hold only entries below this index.
        let mut older_end = 0;
        for (sequence, segment) in memory.segments.iter().filter(|(_, segment)| unused.contains(segment)) {
            // A segment that truncates entries of older segments is removed after them. Until then, compaction frees
            // nothing.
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
    fn is_worth_compacting(&self, compaction: Compaction, is_nearly_full: bool) -> bool {
        let segment_bytes = self.segment.header.bytes;
        let allocated_bytes = self.segment.file.allocated().unwrap_or(segment_bytes);
        let dead_bytes = allocated_bytes.saturating_sub(self.live_bytes);

        let gain_min = (self.live_bytes / compaction as u64).max(segment_bytes / GAIN_DIVISOR);
        let gain_min_when_nearly_full = GAIN_BYTES_WHEN_NEARLY_FULL.max(segment_bytes / GAIN_DIVISOR_WHEN_NEARLY_FULL);
        dead_bytes >= gain_min || (is_nearly_full && dead_bytes >= gain_min_when_nearly_full)
    }
}
