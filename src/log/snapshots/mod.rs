//! The Raft snapshots of a log: writing, receiving, opening and verifying them.
//!
//! A snapshot holds the state at one log index, but not the data of files, which stays in the segments. A valid
//! snapshot must always cover the purge point.
//!
//! There are two locks. Publishing and opening hold the *snapshot lock*, because publishing removes the older
//! snapshots, and another thread may be about to open one of them. A node that writes a snapshot of its own state holds
//! that lock for the whole write, which takes long. So the id of the newest snapshot is cached under a second lock:
//! Raft needs that id while it applies entries, and must not wait then.

pub mod file;

use super::Log;
use super::disk::DiskFile;
use super::entry::EntryId;
use super::error::StorageError;
use bytes::Bytes;
use file::{NewestSnapshot, SnapshotId, SnapshotReader, StagedSnapshot};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

impl Log {
    /// Stage and publish a snapshot of the state up to the entry `last`. Each item has at most 8 MiB.
    pub fn write_snapshot(
        &self,
        last: EntryId,
        meta: Bytes,
        items: &mut dyn Iterator<Item = Result<Bytes, StorageError>>,
    ) -> Result<(), StorageError> {
        let _one_at_a_time = self.runner.snapshot_lock.lock();
        let staged = self.stage(file::own_name(last), last, &meta, items)?;
        self.publish(staged)
    }

    /// A node stages a snapshot from another node first, so that it finds a full disk before anything depends on the
    /// snapshot. The caller must stage only one at a time.
    pub fn stage_snapshot(
        &self,
        last: EntryId,
        meta: Bytes,
        items: &mut dyn Iterator<Item = Result<Bytes, StorageError>>,
    ) -> Result<StagedSnapshot, StorageError> {
        self.stage(file::received_name(last), last, &meta, items)
    }

    /// Publish a staged snapshot. It becomes the newest one, unless a snapshot with a higher index exists already.
    pub fn place_snapshot(&self, staged: StagedSnapshot) -> Result<(), StorageError> {
        let _one_at_a_time = self.runner.snapshot_lock.lock();
        self.publish(staged)
    }

    fn stage(
        &self,
        temporary: String,
        last: EntryId,
        meta: &Bytes,
        items: &mut dyn Iterator<Item = Result<Bytes, StorageError>>,
    ) -> Result<StagedSnapshot, StorageError> {
        file::stage(&self.shared.disk, temporary, last, meta, items, &|| self.shared.delete_spare())
    }

    /// The caller holds the snapshot lock.
    fn publish(&self, staged: StagedSnapshot) -> Result<(), StorageError> {
        let id = staged.id().clone();
        let published = staged.publish();

        // A failed publication may or may not have renamed the file. So clear the cached id before returning an error,
        // which makes the next use read the files.
        let mut newest = self.runner.newest_snapshot.lock();
        let previous = newest.take();
        let bytes = published?;
        *newest = match previous {
            // A snapshot that was staged long ago may be older than the newest one.
            Some(previous) if previous.last.index > id.last.index => Some(previous),
            _ => Some(id),
        };
        self.shared.snapshot_bytes.store(bytes, Ordering::Relaxed);
        Ok(())
    }

    /// Size of the newest snapshot file, also if it was not opened yet; 0 without a snapshot.
    pub fn snapshot_bytes(&self) -> u64 {
        self.newest_file().and_then(|file| file.length().ok()).unwrap_or(0)
    }

    /// When the newest snapshot was written.
    pub fn snapshot_time(&self) -> Option<SystemTime> {
        self.newest_file()?.modified().ok()
    }

    fn newest_file(&self) -> Option<Arc<dyn DiskFile>> {
        let names = self.shared.disk.list().ok()?;
        // The names are sorted, and their indexes have a fixed width. So the last name is the newest snapshot.
        let name = names.iter().rfind(|name| file::is_snapshot(name))?;
        self.shared.disk.open(name).ok()
    }

    /// The id usually comes from memory, without waiting for a snapshot that is being written or read. If no snapshot
    /// was opened or written yet, or if the newest was found damaged, this reads the file.
    pub fn newest_snapshot(&self) -> Result<Option<SnapshotId>, StorageError> {
        let known = self.runner.newest_snapshot.lock().clone();
        match known {
            Some(known) => Ok(Some(known)),
            None => Ok(self.open_snapshot()?.map(|reader| reader.id())),
        }
    }

    /// Open the newest valid snapshot, and skip damaged ones. The damage is returned as an error if no valid snapshot
    /// covers the purge point, because purged entries are then lost.
    pub fn open_snapshot(&self) -> Result<Option<SnapshotReader>, StorageError> {
        let _not_while_written = self.runner.snapshot_lock.lock();
        let opened = file::open_newest(&*self.shared.disk);

        // The id is cached only if no snapshot was skipped. Otherwise `newest_snapshot` would return an older id
        // without the check below, and hide the loss.
        *self.runner.newest_snapshot.lock() = match &opened {
            Ok(NewestSnapshot { reader: Some(reader), skipped_damage: None }) => Some(reader.id()),
            _ => None,
        };
        let NewestSnapshot { reader, skipped_damage } = opened?;
        if let Some(reader) = &reader {
            self.shared.snapshot_bytes.store(reader.bytes(), Ordering::Relaxed);
        }

        let purged = self.shared.memory.lock().index.purged;
        let newest = reader.as_ref().map(|reader| reader.last);
        match skipped_damage {
            Some(damaged) if !covers(newest, purged) => Err(damaged),
            _ => Ok(reader),
        }
    }

    /// The highest index up to which this directory holds everything; 0 if it is empty. A snapshot that cannot be read
    /// does not count.
    ///
    /// The snapshot is ahead of the log if the process ended between publishing a snapshot from another node and
    /// purging its log.
    pub fn highest_index(&self) -> u64 {
        let snapshot_end = match self.newest_snapshot() {
            Ok(Some(snapshot)) => Some(snapshot.last.index),
            Ok(None) | Err(_) => None,
        };
        let log_end = self.state().last.map(|id| id.index);
        log_end.max(snapshot_end).unwrap_or(0)
    }

    /// An error if the newest snapshot does not cover the purge point, which means that a snapshot file is missing.
    ///
    /// The caller must have read `purged` before `newest`. In the other order, a new snapshot and a purge between the
    /// two reads would look like a missing file.
    pub fn check_coverage(&self, purged: Option<EntryId>, newest: Option<EntryId>) -> Result<(), StorageError> {
        if covers(newest, purged) {
            return Ok(());
        }
        let index = purged.map(|purged| purged.index);
        let what = "the log begins after this entry, and the snapshot that covers it is missing".into();
        Err(StorageError::Damaged { file: self.shared.disk.path_of(""), offset: 0, index, what })
    }

    /// Verify the newest snapshot file, bypassing the page cache. Returns its size; 0 without a snapshot.
    pub fn verify_snapshot(&self) -> Result<u64, StorageError> {
        let newest = {
            let _not_while_written = self.runner.snapshot_lock.lock();
            file::open_unverified(&*self.shared.disk)
        };
        let verified = match newest {
            Ok(Some(reader)) => reader.verify(),
            Ok(None) => Ok(0),
            Err(error) => Err(error),
        };
        if verified.is_err() {
            // Clear the cached id, so that the next use reads the files, and skips a damaged one.
            *self.runner.newest_snapshot.lock() = None;
        }
        verified
    }
}

fn covers(snapshot: Option<EntryId>, purged: Option<EntryId>) -> bool {
    let Some(purged) = purged else { return true };
    snapshot.is_some_and(|last| last.index >= purged.index)
}
