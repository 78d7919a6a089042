//! Frees the disk space of dead data: removes segments that are no longer needed, and punches holes for dead bodies.
//!
//! A body is *dead* when nothing refers to it any more. For example, a user deletes a file whose 1 MiB is the body of
//! the purged entry 41. The caller's function `is_live` then returns false for 41. A reclaim removes the body from the
//! index, and punches a hole in its place, or removes the whole segment if nothing else in it is needed.
//!
//! A crash may undo a purge or a truncation that is not durable yet, and then the bodies are live again. So a reclaim
//! first notes what it may free, in a [`Cutoff`], and waits until everything that is queued by then is durable: a
//! *barrier*. The work runs in the thread of the caller, and holds the lock only for a limited number of bodies at a
//! time.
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

/// What one reclaim may free. It is noted when the barrier is queued, and may be used when the barrier has passed.
struct Cutoff {
    /// Only bodies of entries below this index may be dead.
    purged_next: u64,
    unused: UnusedSegments,
    /// The active segment. Holes are punched only in older ones.
    active: u32,
    /// The bodies that were known to be dead already, such as those of truncated entries.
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

    /// Like [`Log::reclaim`]; `compaction` says how much may be copied to free space.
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

        let has_more_to_compact = self.compact(unused, compaction)?;
        self.shared.remove_segments(unused)?;
        Ok(has_more_to_compact)
    }

    /// Whether this body is missing. Unlike [`Log::has_body`], this also detects a hole for a body that the index lists
    /// again after a restart. It usually reads one block at most, so it finds little other damage.
    #[doc(hidden)]
    pub fn lacks_body(&self, index: u64) -> bool {
        let Some(length) = self.body_length(index) else { return true };
        if length < LARGE_BODY_BYTES {
            return false;
        }
        let Ok(start) = self.read_body(index, 0, PROBE_BYTES) else { return true };
        // If the body really begins with zeros, its first block verifies even in a hole. Then only the whole body
        // tells.
        start.iter().all(|byte| *byte == 0) && self.read_body(index, 0, length).is_err()
    }

    /// The indexes of the purged or imported bodies from index `from` on, at most `count`.
    pub fn stored_bodies(&self, from: u64, count: usize) -> Vec<u64> {
        let bodies = self.shared.memory.lock().index.bodies(from, u64::MAX, count);
        bodies.into_iter().map(|(index, _)| index).collect()
    }

    /// Remove these bodies, also imported ones beyond the end of the log. The next [`Log::reclaim`] frees their space.
    /// The bodies of entries in the Raft log stay, and so do bodies that are not written yet. Returns the number of
    /// removed bytes. The removal is not durable.
    pub fn discard_bodies(&self, indexes: &[u64]) -> u64 {
        let mut bytes = 0;
        for step in indexes.chunks(STEP_BODIES) {
            let mut memory = self.shared.memory.lock();
            for &index in step {
                let Some(body) = memory.index.body(index) else { continue };
                let is_in_raft_log = memory.index.slot(index).is_some();
                if body.position.is_written() && !is_in_raft_log {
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
        // Holes are punched even if the removal has failed, because only this call has the list of dead bodies.
        let punched = self.punch_holes(dead, cutoff.active);
        removed.and(punched)
    }

    /// Remove dead bodies from the index and return their positions. Bodies that other threads add to `index.dead` in
    /// the meantime are not included, because the truncation or import that replaced them may not be durable yet.
    fn drop_dead_bodies(&self, cutoff: &Cutoff, is_live: &dyn Fn(u64) -> bool) -> Vec<Position> {
        let mut dropped = Vec::new();
        let mut from = 0;
        loop {
            let bodies = self.memory.lock().index.bodies(from, cutoff.purged_next, STEP_BODIES);
            let Some((last, _)) = bodies.last() else { return dropped };
            from = last + 1;

            // `is_live` is called without the lock, because it may take locks of the caller.
            let dead: Vec<_> = bodies.into_iter().filter(|(index, _)| !is_live(*index)).collect();

            let mut memory = self.memory.lock();
            for (index, body) in dead {
                let is_unchanged = memory.index.body(index) == Some(body);
                if is_unchanged && body.position.is_written() {
                    dropped.extend(memory.index.take_body(index));
                }
            }
        }
    }

    /// Punch a hole for each large dead body. Bodies in the active segment are postponed to the next call. After an
    /// error, so are the failed body and all remaining ones.
    fn punch_holes(&self, dead: Vec<Position>, active: u32) -> Result<(), StorageError> {
        let mut postponed = Vec::new();
        let mut result = Ok(());
        for position in dead {
            if position.segment >= active || result.is_err() {
                postponed.push(position);
                continue;
            }
            // The whole segment may have been removed.
            let Some(segment) = self.memory.lock().segments.get(&position.segment).cloned() else { continue };
            if position.body_bytes < LARGE_BODY_BYTES {
                continue;
            }

            let punch = || segment.file.punch_hole(position.body_at(), position.body_bytes as u64);
            if let Err(error) = with_slack(&*self.disk, punch) {
                postponed.push(position);
                result = Err(segment.io("punch a hole into", error));
            }
        }
        self.memory.lock().index.dead.extend(postponed);
        result
    }
}
