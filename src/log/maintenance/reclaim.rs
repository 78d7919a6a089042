//! Frees the disk space of dead data: removes segments that are no longer needed, and punches holes for dead bodies.
//!
//! The work runs in the thread of the caller. It starts with a barrier in the queue of the writer, because a purge or a
//! truncation that is not durable yet may be undone by a crash, and then the bodies are live again. The lock is held
//! only for a limited number of bodies at a time.
//!
//! Holes are not recorded: if a large body does not verify and reads as zeros, it was reclaimed.

use super::compact::Compaction;
use super::remove::UnusedSegments;
use crate::Log;
use crate::error::StorageError;
use crate::memory::queue::{Memory, Shared};
use crate::segment::format::{LARGE_BODY_BYTES, Position};
use crate::space::with_slack;

/// Number of bodies that are checked while the lock is held.
const STEP_BODIES: usize = 1024;
/// How much of a body is read to tell it from a hole.
const PROBE_BYTES: u32 = 4096;

/// The limits of one reclaim. They are taken with the barrier, and are durable when it has passed.
struct Cutoff {
    /// Only bodies of entries below this index may be dead.
    purged_next: u64,
    unused: UnusedSegments,
    /// The active segment. Holes are punched only in older ones.
    active: u32,
    dead: Vec<Position>,
}

impl Log {
    /// Free the space of everything up to the purge point that is not live: remove whole segments, punch holes for dead
    /// bodies, and compact segments that are mostly dead. `is_live` must hold for a state at or after the purge point,
    /// and for every snapshot that is kept. Waits until everything that is queued is durable; appends continue in the
    /// meantime. Returns whether there is more to compact than one call does.
    pub fn reclaim(&self, is_live: &dyn Fn(u64) -> bool) -> Result<bool, StorageError> {
        self.reclaim_with(is_live, Compaction::Cheap)
    }

    pub fn reclaim_with(&self, is_live: &dyn Fn(u64) -> bool, compaction: Compaction) -> Result<bool, StorageError> {
        let _one_at_a_time = self.runner.reclaim_lock.lock();
        let mut cutoff = None;
        self.barrier(|memory| cutoff = Some(Cutoff::take(memory)))?;
        let Some(cutoff) = cutoff else { return Ok(false) };
        let unused = cutoff.unused;
        match self.shared.reclaim(cutoff, is_live) {
            // Compaction may still free space.
            Err(error) if error.is_full() => tracing::warn!("cannot free all space: {error}"),
            done => done?,
        }
        let more = self.compact(unused, compaction)?;
        self.shared.remove_segments(unused)?;
        Ok(more)
    }

    /// Whether this body is missing, also if only a hole shows that. Usually reads one block at most, so it finds
    /// little other damage.
    #[doc(hidden)]
    pub fn lacks_body(&self, index: u64) -> bool {
        let Some(length) = self.body_length(index) else { return true };
        if length < LARGE_BODY_BYTES {
            return false;
        }
        let Ok(start) = self.read_body(index, 0, PROBE_BYTES) else { return true };
        // A block of zeros has the right checksum in a hole too.
        start.iter().all(|byte| *byte == 0) && self.read_body(index, 0, length).is_err()
    }

    /// The indexes of at most `count` bodies from `from` on, which are purged or imported.
    pub fn stored_bodies(&self, from: u64, count: usize) -> Vec<u64> {
        let bodies = self.shared.memory.lock().index.bodies(from, u64::MAX, count);
        bodies.into_iter().map(|(index, _)| index).collect()
    }

    /// Remove these bodies, also imported ones beyond the end of the log. The next [`Log::reclaim`] frees their space.
    /// Bodies of the log's entries stay. Returns the number of removed bytes. The removal is not durable.
    pub fn discard_bodies(&self, indexes: &[u64]) -> u64 {
        let mut bytes = 0;
        for step in indexes.chunks(STEP_BODIES) {
            let mut memory = self.shared.memory.lock();
            for &index in step {
                let body = memory.index.body(index).filter(|body| body.position.is_written());
                if let Some(body) = body.filter(|_| memory.index.slot(index).is_none()) {
                    memory.index.drop_body(index);
                    bytes += u64::from(body.position.body_bytes);
                }
            }
        }
        bytes
    }
}

impl Cutoff {
    /// Must be called in the same step that queues the barrier.
    fn take(memory: &mut Memory) -> Cutoff {
        Cutoff {
            purged_next: memory.index.purged.map_or(0, |purged| purged.index + 1),
            unused: UnusedSegments::of(memory),
            active: memory.active,
            dead: std::mem::take(&mut memory.index.dead),
        }
    }
}

impl Shared {
    /// Free what is not live. Must be called after the barrier.
    fn reclaim(&self, cutoff: Cutoff, is_live: &dyn Fn(u64) -> bool) -> Result<(), StorageError> {
        let dropped = self.drop_dead_bodies(&cutoff, is_live);
        let mut dead = cutoff.dead;
        dead.extend(dropped);
        let removed = self.remove_segments(cutoff.unused);
        // Also after an error, because only this call has the list of dead bodies.
        let punched = self.punch_holes(dead, cutoff.active);
        removed.and(punched)
    }

    /// Remove dead bodies from the index and return their positions. Bodies that other threads add to `index.dead` in
    /// the meantime are not included, because the truncation or import that replaced them may not be durable yet.
    fn drop_dead_bodies(&self, cutoff: &Cutoff, is_live: &dyn Fn(u64) -> bool) -> Vec<Position> {
        let (mut from, mut dropped) = (0, Vec::new());
        loop {
            let bodies = self.memory.lock().index.bodies(from, cutoff.purged_next, STEP_BODIES);
            let Some((last, _)) = bodies.last() else { return dropped };
            from = last + 1;
            // Called without the lock, because `is_live` may take locks of the caller.
            let dead: Vec<_> = bodies.into_iter().filter(|(index, _)| !is_live(*index)).collect();
            let mut memory = self.memory.lock();
            for (index, body) in dead {
                if body.position.is_written() && memory.index.body(index) == Some(body) {
                    dropped.extend(memory.index.take_body(index));
                }
            }
        }
    }

    /// Punch a hole for each large dead body. Bodies that fail, or that lie in the active segment, are kept for the
    /// next call.
    fn punch_holes(&self, dead: Vec<Position>, active: u32) -> Result<(), StorageError> {
        let (mut later, mut result) = (Vec::new(), Ok(()));
        for position in dead {
            if position.segment >= active || result.is_err() {
                later.push(position);
                continue;
            }
            let segment = self.memory.lock().segments.get(&position.segment).cloned();
            if let Some(segment) = segment.filter(|_| position.body_bytes >= LARGE_BODY_BYTES) {
                let punch = || segment.file.punch_hole(position.body_at(), position.body_bytes as u64);
                if let Err(error) = with_slack(&*self.disk, punch) {
                    later.push(position);
                    result = Err(segment.io("punch a hole into", error));
                }
            }
        }
        self.memory.lock().index.dead.extend(later);
        result
    }
}
