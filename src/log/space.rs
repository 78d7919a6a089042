//! Disk space: how much is free, and the reserve that keeps a node usable when the disk is full.
//!
//! Even deleting files on a full disk needs space first: the deletion is a log entry, and an election must store votes.
//! So the log sets space aside, the *reserve*. It consists of *spares*: files of the size of a segment, whose blocks
//! are allocated, so that no other program can take them. Each new segment is made from a spare, and
//! [`Log::replenish`](super::Log::replenish) creates new spares while the disk has space. A segment that is no longer
//! needed can be *recycled* as a spare too.
//!
//! If a Raft snapshot or the copy of a torn write finds the disk full, the log deletes a spare and tries again. It
//! never deletes the last spare, which is kept for votes and for entries that free space. The module `raft` decides
//! which entries may use the reserve, by the numbers in [`FreeSpace`].
//!
//! When a spare is renamed to a segment, XFS and ext4 may extend the directory by a block. XFS also needs some blocks
//! to punch a hole. For these cases there is the *slack*, a small file that is deleted when a rename or a hole finds
//! the disk full.
//!
//! Cost: two segments per node (128 MiB), plus one and a half times the size of the Raft snapshot if that is large. On
//! file systems that copy on write or cannot preallocate, the reserve may fail to hold its space.

use std::io;
use std::sync::atomic::Ordering;

use super::disk::{Disk, DiskFile};
use super::error::{StorageError, is_full};
use super::memory::queue::{Memory, Shared};
use parking_lot::MutexGuard;

/// The minimum number of spares.
const RESERVE_SEGMENTS: u64 = 2;
/// A spare is created only if a 16th of a segment then stays free, as headroom for the file system itself.
const HEADROOM_DIVISOR: u64 = 16;
/// The slack has a 64th of the size of a segment: 1 MiB.
const SLACK_DIVISOR: u64 = 64;
const SLACK: &str = "slack";
const SPARE: &str = ".free";

/// Disk space for entries, in bytes.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct FreeSpace {
    /// Without the reserve. If this is 0, the disk counts as full.
    pub free: u64,
    /// With the reserve except for its last segment.
    pub with_reserve: u64,
    /// With the whole reserve.
    pub all: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveStep {
    CreateSlack,
    CreateSpare,
    DeleteSpare,
}

pub struct SegmentSpace<'a> {
    /// Without a spare, the segment must take free bytes of the disk.
    pub spare: Option<String>,
    /// Keeps a new spare from taking those free bytes first. Drop it when the segment is allocated.
    pub allocation_guard: Option<MutexGuard<'a, ()>>,
}

struct UnusedSpace {
    disk_bytes: u64,
    spares: u64,
    active_bytes: u64,
}

/// The state of the spares at one moment.
#[derive(PartialEq)]
struct SpareCount {
    /// Includes the spares that the writer is turning into segments.
    spares: u64,
    free_before_allocation: Option<u64>,
}

impl SpareCount {
    fn of(memory: &Memory) -> SpareCount {
        let spares = memory.spares.len() as u64 + memory.claimed_spares;
        SpareCount { spares, free_before_allocation: memory.free_before_allocation }
    }
}

/// Do the work. While the disk is full and `make_room` returns true, try again.
pub fn retry_when_full<T>(make_room: &dyn Fn() -> bool, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        let result = work();
        if !result.as_ref().is_err_and(is_full) {
            return result;
        }
        let has_freed_space = make_room();
        if !has_freed_space {
            return result;
        }
    }
}

/// Do work that needs only a few blocks.
pub fn with_slack<T>(disk: &dyn Disk, work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry_when_full(&|| disk.remove(SLACK).is_ok(), work)
}

pub fn rename(disk: &dyn Disk, from: &str, to: &str) -> io::Result<()> {
    with_slack(disk, || disk.rename(from, to))
}

/// Allocate the first `bytes` of a file. On a full disk, XFS (`xfs_alloc_file_space`) fails even if all these blocks
/// are allocated already, because it first requires free space for the whole range. That case counts as a success.
pub fn allocate(file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
    match file.preallocate(bytes) {
        Err(error) if is_full(&error) && file.length()? >= bytes && file.allocated()? >= bytes => Ok(()),
        other => other,
    }
}

pub fn is_spare(name: &str) -> bool {
    name.ends_with(SPARE)
}

/// A spare that is recycled from an old segment keeps that segment's `sequence`.
pub fn spare_name(sequence: u32) -> String {
    format!("{sequence:016}{SPARE}")
}

/// Like `delete_spare`, for the time when the log has no list of its spares yet.
pub fn delete_spare_in_recovery(disk: &dyn Disk) -> bool {
    let names = disk.list().unwrap_or_default();
    let spares: Vec<_> = names.iter().filter(|name| is_spare(name)).collect();
    if spares.len() <= 1 {
        return false;
    }
    disk.remove(spares[0]).is_ok()
}

impl Shared {
    /// The minimum, plus one spare for each whole segment that the next Raft snapshot is expected to fill.
    pub(crate) fn spares_wanted(&self) -> usize {
        let last_snapshot_bytes = self.snapshot_bytes.load(Ordering::Relaxed);
        let next_snapshot_bytes = last_snapshot_bytes + last_snapshot_bytes / 2;
        (RESERVE_SEGMENTS + next_snapshot_bytes / self.options.segment_bytes) as usize
    }

    pub fn free_space(&self) -> FreeSpace {
        self.free_space_after(0)
    }

    pub fn free_space_after(&self, freed_bytes: u64) -> FreeSpace {
        let segment_bytes = self.options.segment_bytes;
        let unused = self.unused_space();
        let disk_bytes = unused.disk_bytes.saturating_add(freed_bytes);

        // A segment is allocated as a whole, so free bytes count only as far as they make whole segments.
        let new_segments = disk_bytes.saturating_sub(segment_bytes / HEADROOM_DIVISOR) / segment_bytes;
        let empty_segments = new_segments + unused.spares;
        let all = empty_segments * segment_bytes + unused.active_bytes;

        let reserve_bytes = self.spares_wanted() as u64 * segment_bytes;
        // If no empty segment is left, the active segment is the reserve's last segment.
        let with_reserve = if empty_segments == 0 { 0 } else { all - segment_bytes };
        FreeSpace { free: all.saturating_sub(reserve_bytes), with_reserve, all }
    }

    /// The space of a spare counts exactly once, also while another thread allocates it.
    fn unused_space(&self) -> UnusedSpace {
        let mut before = SpareCount::of(&self.memory.lock());
        loop {
            let mut disk_bytes = self.disk.free_bytes().unwrap_or_else(|error| {
                tracing::error!("cannot determine the free disk space of {}: {error}", self.disk.path_of(""));
                0
            });

            // The free bytes were measured without the lock. If the spares have changed meanwhile, a spare could count
            // twice or not at all, so measure again.
            let memory = self.memory.lock();
            let after = SpareCount::of(&memory);
            if after != before {
                before = after;
                continue;
            }

            // A spare that is being allocated is not among `spares` yet, so its space must still count as free bytes.
            // But the allocation has already taken an unknown amount from the disk, at most one segment.
            if let Some(free_before_allocation) = after.free_before_allocation {
                disk_bytes = free_before_allocation.min(disk_bytes + self.options.segment_bytes);
            }
            return UnusedSpace { disk_bytes, spares: after.spares, active_bytes: memory.active_free_bytes };
        }
    }

    pub fn space_for_snapshot(&self) -> u64 {
        let spares = self.memory.lock().spares.len() as u64;
        self.disk.free_bytes().unwrap_or(0) + spares.saturating_sub(1) * self.options.segment_bytes
    }

    /// Delete one spare, but never the last one. Returns whether a spare was deleted.
    pub(crate) fn delete_spare(&self) -> bool {
        let spare = {
            let mut memory = self.memory.lock();
            if memory.spares.len() > 1 { memory.spares.pop() } else { None }
        };
        let Some(spare) = spare else { return false };
        let removed = self.disk.remove(&spare).and_then(|()| self.disk.sync_dir());
        match &removed {
            Ok(()) => tracing::info!("deleted {} of the reserve to free disk space", self.disk.path_of(&spare)),
            Err(error) => tracing::error!("cannot delete {}: {error}", self.disk.path_of(&spare)),
        }
        removed.is_ok()
    }

    pub fn replenish(&self) -> Result<(), StorageError> {
        while let Some(step) = self.next_reserve_step() {
            let done = match step {
                ReserveStep::CreateSlack => self.create_slack(),
                ReserveStep::CreateSpare => self.add_spare(|| self.create_spare().map(Some)),
                ReserveStep::DeleteSpare => {
                    // A failure is logged, and does not end the work.
                    self.delete_spare();
                    Ok(())
                }
            };
            match done {
                Err(error) if error.is_full() => return Ok(()),
                other => other?,
            }
        }
        Ok(())
    }

    /// Must be cheap, because it is called many times a second.
    pub(crate) fn next_reserve_step(&self) -> Option<ReserveStep> {
        let free_bytes = || self.disk.free_bytes().unwrap_or(0);
        let segment_bytes = self.options.segment_bytes;
        let slack_bytes = segment_bytes / SLACK_DIVISOR;
        let has_slack = self.disk.cached_length(SLACK).is_ok_and(|length| length >= slack_bytes);
        let spares = self.memory.lock().spares.len();
        let wanted = self.spares_wanted();

        let has_room_for_slack = || free_bytes() >= 2 * slack_bytes;
        let has_room_for_spare = || free_bytes() >= segment_bytes + segment_bytes / HEADROOM_DIVISOR;

        if !has_slack && has_room_for_slack() {
            Some(ReserveStep::CreateSlack)
        } else if spares > wanted + 1 {
            // One surplus spare is tolerated: the next segment will use it up.
            Some(ReserveStep::DeleteSpare)
        } else if spares < wanted && has_room_for_spare() {
            Some(ReserveStep::CreateSpare)
        } else {
            None
        }
    }

    fn create_slack(&self) -> Result<(), StorageError> {
        let bytes = self.options.segment_bytes / SLACK_DIVISOR;
        let created = self.disk.create(SLACK).and_then(|file| file.preallocate(bytes));
        created.map_err(|e| self.disk.io_error("allocate", SLACK, e))
    }

    pub(crate) fn claim_segment_space(&self) -> SegmentSpace<'_> {
        if let Some(spare) = self.claim_spare() {
            return SegmentSpace { spare: Some(spare), allocation_guard: None };
        }
        // Another thread may be creating a spare. Wait for it, and look again.
        let guard = self.allocation_lock.lock();
        SegmentSpace { spare: self.claim_spare(), allocation_guard: Some(guard) }
    }

    /// The spare still counts as unused space until the writer has made it a segment.
    fn claim_spare(&self) -> Option<String> {
        let mut memory = self.memory.lock();
        let spare = memory.spares.pop()?;
        memory.claimed_spares += 1;
        Some(spare)
    }

    /// Numbers are tried from the highest downwards, because recycled segments use the low numbers. Listing the
    /// directory instead would take long in a large log.
    fn unused_spare_name(&self) -> Result<String, StorageError> {
        let mut sequence = u32::MAX;
        loop {
            let name = spare_name(sequence);
            match self.disk.cached_length(&name) {
                Ok(_) => sequence -= 1,
                Err(error) if error.kind() == io::ErrorKind::NotFound => return Ok(name),
                Err(error) => return Err(self.disk.io_error("find", &name, error)),
            }
        }
    }

    /// `make` allocates the file, and returns its name, or `None` if it has made no spare.
    pub(crate) fn add_spare<E>(&self, make: impl FnOnce() -> Result<Option<String>, E>) -> Result<(), E> {
        let _one_at_a_time = self.allocation_lock.lock();
        // `unused_space` needs this value while `make` runs.
        let free_bytes = self.disk.free_bytes().ok();
        self.memory.lock().free_before_allocation = free_bytes;

        let made = make();

        let mut memory = self.memory.lock();
        memory.free_before_allocation = None;
        if let Some(name) = made? {
            memory.spares.push(name);
        }
        Ok(())
    }

    fn create_spare(&self) -> Result<String, StorageError> {
        let name = self.unused_spare_name()?;
        let temporary = format!("{name}.tmp");
        let file = self.disk.create(&temporary).map_err(|e| self.disk.io_error("create", &temporary, e))?;
        if let Err(error) = self.complete_spare(&*file, &temporary, &name) {
            // A partial spare must not occupy space. The file has one of two names, depending on the step that failed.
            // If the removal fails too, the next start removes a file with the temporary name.
            let _ = self.disk.remove(&temporary).or_else(|_| self.disk.remove(&name));
            return Err(error);
        }
        Ok(name)
    }

    fn complete_spare(&self, file: &dyn DiskFile, temporary: &str, name: &str) -> Result<(), StorageError> {
        let disk = &self.disk;
        file.preallocate(self.options.segment_bytes).map_err(|e| disk.io_error("allocate", temporary, e))?;
        file.sync_data().map_err(|e| disk.io_error("sync", temporary, e))?;
        disk.rename(temporary, name).map_err(|e| disk.io_error("rename", temporary, e))?;
        disk.sync_dir().map_err(|e| disk.io_error("sync the directory of", name, e))
    }
}
