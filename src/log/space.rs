//! Disk space: how much is free, and the reserve that keeps a node usable when the disk is full.
//!
//! The reserve consists of spare segments. Their blocks are allocated, so no other program can take them. A new segment
//! uses a spare, and [`Log::replenish`](super::Log::replenish) creates new ones while the disk has space. If the disk
//! is full, a snapshot or the copy of a torn tail deletes a spare and tries again. It never deletes the last one, which
//! is kept for votes and for entries that free space.
//!
//! When a spare becomes a segment, its blocks suffice, but its new name may need one: XFS and ext4 extend a directory
//! by a block. XFS also needs some blocks to punch a hole. For these cases there is the slack, a small file that is
//! deleted when a rename or a hole finds the disk full.
//!
//! `raft` decides who may use how much of the reserve: see [`FreeSpace`].
//!
//! Cost: two segments per node (128 MiB), plus one and a half times the size of the metadata snapshot if that is large.
//! On file systems that copy on write or cannot preallocate, the reserve may fail to hold its space.

use std::io;
use std::sync::atomic::Ordering;

use super::disk::{Disk, DiskFile};
use super::error::{StorageError, is_full};
use super::memory::queue::{Memory, Shared};
use parking_lot::MutexGuard;

/// Minimum number of spare segments: one to free space with, one for votes.
const RESERVE_SEGMENTS: u64 = 2;
/// A spare is created only if this fraction of a segment stays free for the file system itself.
const SLACK_PARTS: u64 = 16;
/// The size of the slack as a fraction of a segment: 1 MiB of 64.
const SLACK_FILE_PARTS: u64 = 64;
/// File name of the slack.
const SLACK: &str = "slack";
/// Suffix of the file names of spares.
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

/// A step towards a complete reserve.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum ReserveStep {
    CreateSlack,
    CreateSpare,
    DeleteSpare,
}

/// Unused space, by where it is.
struct UnusedSpace {
    /// Free bytes of the disk.
    disk_bytes: u64,
    /// Segments that exist but are not in use.
    segments: u64,
    /// Free bytes of the active segment.
    active_bytes: u64,
}

/// Do the work. If the disk is full, call `release` to free some of the reserve and try again, until `release` returns
/// false.
pub fn retry_when_full<T>(release: &dyn Fn() -> bool, mut work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    loop {
        match work() {
            Err(error) if is_full(&error) && release() => continue,
            done => return done,
        }
    }
}

/// Do work that needs only a few blocks. If the disk is full, delete the slack and try again.
pub fn with_slack<T>(disk: &dyn Disk, work: impl FnMut() -> io::Result<T>) -> io::Result<T> {
    retry_when_full(&|| disk.remove(SLACK).is_ok(), work)
}

/// Rename a file. Uses the slack, because the new name may need a block.
pub fn rename(disk: &dyn Disk, from: &str, to: &str) -> io::Result<()> {
    with_slack(disk, || disk.rename(from, to))
}

/// Allocate all blocks of a file. Succeeds on a full disk if they are allocated already; XFS (`xfs_alloc_file_space`)
/// reports an error in that case, because it first requires free space for the whole range.
pub fn allocate(file: &dyn DiskFile, bytes: u64) -> io::Result<()> {
    match file.preallocate(bytes) {
        Err(error) if is_full(&error) && file.length()? >= bytes && file.allocated()? >= bytes => Ok(()),
        other => other,
    }
}

/// Whether this is the name of a spare.
pub fn is_spare(name: &str) -> bool {
    name.ends_with(SPARE)
}

/// Name of a spare. `sequence` is that of the segment from which it is recycled, if any.
pub fn spare_name(sequence: u32) -> String {
    format!("{sequence:016}{SPARE}")
}

/// Delete one spare during recovery. False if only the last one is left.
pub fn delete_spare_of(disk: &dyn Disk) -> bool {
    let names = disk.list().unwrap_or_default();
    let spares: Vec<_> = names.iter().filter(|name| is_spare(name)).collect();
    spares.len() > 1 && disk.remove(spares[0]).is_ok()
}

impl Shared {
    /// The intended number of spares.
    pub fn spares_wanted(&self) -> usize {
        let snapshot = self.snapshot_bytes.load(Ordering::Relaxed);
        (RESERVE_SEGMENTS + (snapshot + snapshot / 2) / self.options.segment_bytes) as usize
    }

    pub fn free_space(&self) -> FreeSpace {
        self.free_space_after(0)
    }

    pub fn free_space_after(&self, freed_bytes: u64) -> FreeSpace {
        let segment = self.options.segment_bytes;
        let unused = self.unused();
        let disk_bytes = unused.disk_bytes.saturating_add(freed_bytes);
        // Only whole segments count, because smaller ones cannot be allocated.
        let segments = disk_bytes.saturating_sub(segment / SLACK_PARTS) / segment + unused.segments;
        let active = unused.active_bytes;
        FreeSpace {
            free: (segments * segment + active).saturating_sub(self.spares_wanted() as u64 * segment),
            // Without another segment, the rest of the active one is for votes.
            with_reserve: segments.checked_sub(1).map_or(0, |more| more * segment + active),
            all: segments * segment + active,
        }
    }

    /// Counts the space of a spare once, also while it is being allocated.
    fn unused(&self) -> UnusedSpace {
        let count =
            |memory: &Memory| (memory.spares.len() as u64 + memory.segments_in_progress, memory.free_before_spare);
        let mut before = count(&self.memory.lock());
        loop {
            let disk_bytes = self.disk.free_bytes().unwrap_or_else(|error| {
                tracing::error!("cannot determine the free disk space of {}: {error}", self.disk.path_of(""));
                0
            });
            let memory = self.memory.lock();
            match count(&memory) {
                (segments, free_before) if (segments, free_before) == before => {
                    // The new spare has taken an unknown part of a segment so far.
                    let with_spare = |free: u64| free.min(disk_bytes + self.options.segment_bytes);
                    let disk_bytes = free_before.map_or(disk_bytes, with_spare);
                    return UnusedSpace { disk_bytes, segments, active_bytes: memory.active_free_bytes };
                }
                changed => before = changed,
            }
        }
    }

    /// Bytes that a snapshot may use: the free space, and the reserve except for its last segment.
    pub fn space_for_snapshot(&self) -> u64 {
        let spares = self.memory.lock().spares.len() as u64;
        self.disk.free_bytes().unwrap_or(0) + spares.saturating_sub(1) * self.options.segment_bytes
    }

    /// Delete one spare to free its space. False if only the last one is left.
    pub fn delete_spare(&self) -> bool {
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

    /// Complete the reserve as far as the disk has space, and delete surplus spares.
    pub fn replenish(&self) -> Result<(), StorageError> {
        while let Some(step) = self.next_reserve_step() {
            let done = match step {
                ReserveStep::CreateSlack => self.create_slack(),
                ReserveStep::CreateSpare => self.add_spare(|| self.create_spare().map(Some)),
                ReserveStep::DeleteSpare => {
                    self.delete_spare();
                    continue;
                }
            };
            match done {
                Err(error) if error.is_full() => return Ok(()),
                other => other?,
            }
        }
        Ok(())
    }

    /// The next step towards a complete reserve, if the disk has space for it. Cheap, because it is called many times a
    /// second.
    pub fn next_reserve_step(&self) -> Option<ReserveStep> {
        let (free, segment) = (|| self.disk.free_bytes().unwrap_or(0), self.options.segment_bytes);
        let slack = segment / SLACK_FILE_PARTS;
        let has_slack = self.disk.cached_length(SLACK).is_ok_and(|length| length >= slack);
        let (have, wanted) = (self.memory.lock().spares.len(), self.spares_wanted());
        match () {
            () if !has_slack && free() >= 2 * slack => Some(ReserveStep::CreateSlack),
            () if have > wanted + 1 => Some(ReserveStep::DeleteSpare),
            () if have < wanted && free() >= segment + segment / SLACK_PARTS => Some(ReserveStep::CreateSpare),
            () => None,
        }
    }

    fn create_slack(&self) -> Result<(), StorageError> {
        let bytes = self.options.segment_bytes / SLACK_FILE_PARTS;
        let created = self.disk.create(SLACK).and_then(|file| file.preallocate(bytes));
        created.map_err(|e| self.disk.io_error("allocate", SLACK, e))
    }

    /// Take a spare for the next segment, and wait for one that is being created. If there is none, the guard prevents
    /// the creation of spares, so that the last free bytes are left for a segment that is created without one.
    pub fn take_spare(&self) -> (Option<String>, Option<MutexGuard<'_, ()>>) {
        let take = || {
            let mut memory = self.memory.lock();
            let spare = memory.spares.pop();
            memory.segments_in_progress += u64::from(spare.is_some());
            spare
        };
        if let Some(spare) = take() {
            return (Some(spare), None);
        }
        let creating = self.creating.lock();
        (take(), Some(creating))
    }

    /// Numbered downwards, because recycled segments use the low numbers. A listing would take long in a large log.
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

    /// Turn free space into a spare. `make` allocates the file, and returns its name if it has become a spare.
    pub fn add_spare<E>(&self, make: impl FnOnce() -> Result<Option<String>, E>) -> Result<(), E> {
        let _one_at_a_time = self.creating.lock();
        let free = self.disk.free_bytes().ok();
        self.memory.lock().free_before_spare = free;
        let made = make();
        let mut memory = self.memory.lock();
        memory.free_before_spare = None;
        memory.spares.extend(made?);
        Ok(())
    }

    fn create_spare(&self) -> Result<String, StorageError> {
        let name = self.unused_spare_name()?;
        let temporary = format!("{name}.tmp");
        let file = self.disk.create(&temporary).map_err(|e| self.disk.io_error("create", &temporary, e))?;
        let created = file
            .preallocate(self.options.segment_bytes)
            .map_err(|e| self.disk.io_error("allocate", &temporary, e))
            .and_then(|()| file.sync_data().map_err(|e| self.disk.io_error("sync", &temporary, e)))
            .and_then(|()| self.disk.rename(&temporary, &name).map_err(|e| self.disk.io_error("rename", &temporary, e)))
            .and_then(|()| self.disk.sync_dir().map_err(|e| self.disk.io_error("sync the directory of", &name, e)));
        if created.is_err() {
            // A partial spare must not occupy space. If this fails, the next start removes it.
            let _ = self.disk.remove(&temporary).or_else(|_| self.disk.remove(&name));
        }
        created.map(|()| name)
    }
}
