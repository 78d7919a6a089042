//! Compaction: rewrites the live bodies of segments that are mostly dead, so that these segments can be removed.
//!
//! The space of a large dead body is released in place, by a hole. Small dead bodies keep their blocks as long as
//! anything in their segment is live. Compaction reads and verifies the live bodies of such a segment and queues them
//! as imports, like bodies from a peer. From then on the index has their new position. The segment is removed when they
//! are durable there.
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
use crate::segment::format::{ROW_BYTES, RecordKind};
use crate::segment::seal::readable_rows;
use keelfs_base::limits::BODY_BYTES_MAX;

/// Live bytes that one call rewrites at most.
const ROUND_BYTES_MAX: u64 = 32 << 20;
/// Bytes that are read and queued at a time.
const PIECE_BYTES: usize = 1 << 20;
/// A segment is compacted only if at least this fraction of it is dead.
const GAIN_PARTS: u64 = 256;
/// The disk is nearly full if it has space for fewer segments than this.
const NEARLY_FULL_SEGMENTS: u64 = 2;
/// On a nearly full disk, a segment is also compacted if this fraction of it is dead, however much is live.
const GAIN_PARTS_WHEN_NEARLY_FULL: u64 = 8;
/// In that case, at least so many bytes must be dead: the unused end of a segment, where the next record did not fit,
/// is no gain.
const GAIN_BYTES_WHEN_NEARLY_FULL: u64 = 2 * BODY_BYTES_MAX as u64;

/// How many live bytes may be written to free a dead one.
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

/// A segment that is worth compacting.
struct Candidate {
    segment: Arc<Segment>,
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
            let (mut piece, mut bytes) = (Vec::new(), 0);
            while bytes < PIECE_BYTES
                && let Some(row) = rows.next()
            {
                // The index lists repaired entries like others.
                let kind = if row.kind == RecordKind::Repair { RecordKind::Entry } else { row.kind };
                let (index, from) = (row.id.index, BodyPosition { kind, position: row.position });
                if self.shared.is_live_at(index, from) {
                    let content = segment.read_body(&from.position, from.kind, index, 0, from.position.body_bytes)?;
                    bytes += content.len();
                    piece.push(BodyToMove { index, from, content });
                }
            }
            if piece.is_empty() {
                continue;
            }
            self.barrier(|memory| piece.into_iter().for_each(|body| queue_moved(memory, body)))?;
            *written += bytes as u64;
        }
        Ok(())
    }
}

/// Queue a body to be rewritten, unless it has moved or died since it was read.
fn queue_moved(memory: &mut Memory, body: BodyToMove) {
    if memory.index.body(body.index) == Some(body.from) {
        memory.import(body.index, body.content);
    }
}

impl Shared {
    /// Whether so many bytes can be written without using up the last segment. The compacted segment is removed
    /// afterwards, but because of its holes that may free less than a whole one. So the last segment is begun only if
    /// most of it stays free.
    fn has_space_for(&self, bytes: u64) -> bool {
        let (space, bytes) = (self.free_space(), bytes + bytes / 4);
        let segment = self.options.segment_bytes;
        let active = self.memory.lock().active_free_bytes;
        bytes <= space.with_reserve || bytes + segment / 4 <= active || (bytes <= segment / 4 && space.all >= segment)
    }

    fn is_live_at(&self, index: u64, body: BodyPosition) -> bool {
        matches!(body.kind, RecordKind::Entry | RecordKind::Import)
            && self.memory.lock().index.body(index) == Some(body)
    }

    /// Those of the segments that are worth compacting, those with the fewest live bytes first.
    fn worth_compacting(&self, unused: UnusedSegments, compaction: Compaction) -> Vec<Candidate> {
        let candidates: Vec<Candidate> = {
            let memory = self.memory.lock();
            let mut older_end = 0;
            let segments =
                memory.segments.iter().filter(|(_, segment)| unused.contains(segment)).filter_map(|(at, segment)| {
                    // A segment that truncates entries of older segments is removed after them. Until then, compaction
                    // frees nothing.
                    let is_removable = !segment.bounds.truncates_below(older_end);
                    older_end = older_end.max(segment.bounds.entries_end());
                    let live = memory.index.live_in(*at).filter(|_| is_removable)?;
                    Some(Candidate {
                        segment: segment.clone(),
                        live_bytes: live.bytes + live.bodies * ROW_BYTES as u64,
                    })
                });
            segments.collect()
        };
        let is_nearly_full = self.free_space().free < NEARLY_FULL_SEGMENTS * self.options.segment_bytes;
        let mut worth: Vec<_> = candidates
            .into_iter()
            .filter(|candidate| candidate.is_worth_compacting(compaction, is_nearly_full))
            .collect();
        worth.sort_by_key(|candidate| (candidate.live_bytes, candidate.segment.header.sequence));
        worth
    }
}

impl Candidate {
    fn is_worth_compacting(&self, compaction: Compaction, is_nearly_full: bool) -> bool {
        let size = self.segment.header.bytes;
        let dead = self.segment.file.allocated().unwrap_or(size).saturating_sub(self.live_bytes);
        dead >= (self.live_bytes / compaction as u64).max(size / GAIN_PARTS)
            || (is_nearly_full && dead >= GAIN_BYTES_WHEN_NEARLY_FULL.max(size / GAIN_PARTS_WHEN_NEARLY_FULL))
    }
}
