//! Frees the disk space of dead bodies.
//!
//! A *reclaim* removes a dead body from the index. It then punches a hole in the body's place, or removes the whole
//! segment if nothing else in it is needed. Only large bodies get holes; compaction frees the space of small ones.
//!
//! A purge or a truncation takes effect in memory at once, but no space may be freed before its record is durable.
//! Otherwise a crash could bring an entry back into the Raft log, with a hole for its body. So a reclaim first notes
//! what it may free, in a [`Cutoff`], and waits until everything that was queued at that moment is durable.
//!
//! The work runs in the thread of the caller. It holds the lock of [`Memory`], which appends need too, only for a
//! limited number of bodies at a time.
//!
//! No record says where holes are. If a large body fails its checksums and reads as zeros, it counts as reclaimed.

use super::compact::{Compaction, Stopped};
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

/// What one reclaim may free.
struct Cutoff {
    /// The index after the last purged entry. Only bodies below this index may be dead.
    purged_next: u64,
    unused: UnusedSegments,
    /// The sequence of the active segment. Holes are punched only in older ones. Recovery verifies the last bodies of
    /// the active segment, and would take a hole there for a torn write.
    active: u32,
    /// The bodies that were known to be dead already, such as those of truncated entries.
    dead: Vec<Position>,
}

impl Log {
    /// Free the space of the dead bodies up to the last purged entry. Waits until everything that is queued is durable;
    /// appends continue in the meantime. Returns whether segments are left to compact.
    ///
    /// `is_live` gets the index of a body. It must return true if the state or any kept snapshot refers to that body.
    /// All purged entries must have been applied to that state.
    pub fn reclaim(&self, is_live: &dyn Fn(u64) -> bool) -> Result<bool, StorageError> {
        self.reclaim_with(is_live, Compaction::Cheap)
    }

    pub fn reclaim_with(&self, is_live: &dyn Fn(u64) -> bool, compaction: Compaction) -> Result<bool, StorageError> {
        let _one_at_a_time = self.runner.reclaim_lock.lock();
        let mut cutoff = None;
        self.submit_and_wait(|memory| cutoff = Some(Cutoff::claim(memory)))?;
        // After a success, the closure has always run.
        let Some(cutoff) = cutoff else { return Ok(false) };

        let unused = cutoff.unused;
        match self.shared.free_dead_space(cutoff, is_live) {
            // Punching a hole can fail on a full disk. Continue, because compaction may still free space.
            Err(error) if error.is_full() => tracing::warn!("cannot free all space: {error}"),
            done => done?,
        }

        let stopped = self.compact(unused, compaction)?;
        // Remove the segments that compaction has emptied.
        self.shared.remove_segments(unused)?;
        Ok(stopped == Stopped::AtLimit)
    }

    /// Unlike [`Log::has_body`], this also looks on the disk for a hole. It usually reads only the start of the body,
    /// so it finds little other damage.
    #[doc(hidden)]
    pub fn lacks_body(&self, index: u64) -> bool {
        let Some(length) = self.body_length(index) else { return true };
        if length < LARGE_BODY_BYTES {
            // A small body never gets a hole.
            return false;
        }
        let Ok(start) = self.read_body(index, 0, PROBE_BYTES) else { return true };
        // The zeros of a hole pass the checksum above if the body itself began with zeros. Then only a read of the
        // whole body reveals the hole.
        let begins_with_zeros = start.iter().all(|byte| *byte == 0);
        begins_with_zeros && self.read_body(index, 0, length).is_err()
    }

    /// The indexes of the purged or imported bodies from index `from` on, at most `count`.
    pub fn stored_bodies(&self, from: u64, count: usize) -> Vec<u64> {
        let bodies = self.shared.memory.lock().index.bodies(from, u64::MAX, count);
        bodies.into_iter().map(|(index, _)| index).collect()
    }

    /// Declare these purged or imported bodies dead, for the next [`Log::reclaim`]. Unlike `is_live`, this also works
    /// for imports beyond the end of the log. Returns the bytes of the discarded bodies.
    ///
    /// Only the index in memory changes, so the bodies may be listed again after a restart.
    pub fn discard_bodies(&self, indexes: &[u64]) -> u64 {
        let mut bytes = 0;
        for step in indexes.chunks(STEP_BODIES) {
            let mut memory = self.shared.memory.lock();
            for &index in step {
                let Some(body) = memory.index.body(index) else { continue };
                let is_in_raft_log = memory.index.slot(index).is_some();
                if body.position.is_written() && !is_in_raft_log {
                    memory.index.discard_body(index);
                    bytes += u64::from(body.position.body_bytes);
                }
            }
        }
        bytes
    }
}

impl Cutoff {
    /// The caller must then wait for the queued records.
    fn claim(memory: &mut Memory) -> Cutoff {
        Cutoff {
            purged_next: memory.index.purged.map_or(0, |purged| purged.index + 1),
            unused: UnusedSegments::of(memory),
            active: memory.active,
            dead: std::mem::take(&mut memory.index.dead),
        }
    }
}

impl Shared {
    /// Everything that was queued at the time of `cutoff` must be durable.
    fn free_dead_space(&self, cutoff: Cutoff, is_live: &dyn Fn(u64) -> bool) -> Result<(), StorageError> {
        let newly_dead = self.unindex_dead_bodies(&cutoff, is_live);
        let mut dead = cutoff.dead;
        dead.extend(newly_dead);

        let removed = self.remove_segments(cutoff.unused);
        // Holes are punched even if the removal has failed, because only this call has the list of dead bodies.
        let punched = self.punch_holes(dead, cutoff.active);
        removed.and(punched)
    }

    /// The positions are returned, because this reclaim cannot take `index.dead` a second time. Since the cutoff, other
    /// threads may have added bodies whose truncation or replacement is not durable yet.
    fn unindex_dead_bodies(&self, cutoff: &Cutoff, is_live: &dyn Fn(u64) -> bool) -> Vec<Position> {
        let mut positions = Vec::new();
        let mut from = 0;
        loop {
            let bodies = self.memory.lock().index.bodies(from, cutoff.purged_next, STEP_BODIES);
            let Some((last, _)) = bodies.last() else { return positions };
            from = last + 1;

            // `is_live` is called without the lock, because it may take locks of the caller.
            let dead: Vec<_> = bodies.into_iter().filter(|(index, _)| !is_live(*index)).collect();

            let mut memory = self.memory.lock();
            for (index, body) in dead {
                // An import may have replaced the body while the lock was free.
                let is_unchanged = memory.index.body(index) == Some(body);
                // A body that is still queued has no position on the disk yet, and is left for a later reclaim.
                if is_unchanged && body.position.is_written() {
                    memory.index.take_body(index);
                    positions.push(body.position);
                }
            }
        }
    }

    /// Bodies in the active segment are postponed to the next call. After an error, so are the failed body and all
    /// remaining ones.
    fn punch_holes(&self, dead: Vec<Position>, active: u32) -> Result<(), StorageError> {
        let mut postponed = Vec::new();
        let mut result = Ok(());
        for position in dead {
            if position.segment >= active || result.is_err() {
                postponed.push(position);
            } else if let Err(error) = self.punch_hole(position) {
                postponed.push(position);
                result = Err(error);
            }
        }
        self.memory.lock().index.dead.extend(postponed);
        result
    }

    fn punch_hole(&self, position: Position) -> Result<(), StorageError> {
        let Some(segment) = self.memory.lock().segments.get(&position.segment).cloned() else { return Ok(()) };
        if position.body_bytes < LARGE_BODY_BYTES {
            return Ok(());
        }
        let punch = || segment.file.punch_hole(position.body_at(), position.body_bytes as u64);
        with_slack(&*self.disk, punch).map_err(|error| segment.io("punch a hole into", error))
    }
}
