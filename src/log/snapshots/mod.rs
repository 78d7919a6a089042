//! The Raft snapshots of a log: writing, receiving, opening and verifying them.
//!
//! A snapshot holds the state at one log index, so that the entries up to there can be purged. It holds no bodies:
//! those stay in the segments. For example, a node writes a snapshot at entry 1000, and then purges its log up to 1000.
//! Its next start loads the snapshot, and replays the entries from 1001 on. So a valid snapshot must always cover the
//! purge point.
//!
//! A snapshot is first *staged* under a temporary name, and then *published* by a rename ([`mod@file`]). Only one
//! snapshot is published at a time. The id of the newest one is kept under a separate lock, because Raft reads it while
//! it applies entries.

pub mod file;

use super::Log;
use super::disk::DiskFile;
use super::entry::EntryId;
use super::error::StorageError;
use bytes::Bytes;
use file::{SnapshotId, SnapshotReader, StagedSnapshot};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::SystemTime;

impl Log {
    /// Write a Raft snapshot: `meta`, then the items, each at most 8 MiB of opaque bytes. The items are streamed to
    /// one checksummed file, which is synced and renamed into place; then older snapshots are removed.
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

    /// Like [`write_snapshot`](Self::write_snapshot), but without the rename: for a snapshot from another node, so that
    /// a full disk is noticed before anything depends on the snapshot. The caller must stage only one at a time.
    pub fn stage_snapshot(
        &self,
        last: EntryId,
        meta: Bytes,
        items: &mut dyn Iterator<Item = Result<Bytes, StorageError>>,
    ) -> Result<StagedSnapshot, StorageError> {
        self.stage(file::received_name(last), last, &meta, items)
    }

    /// Publish a staged snapshot, which makes it the newest one.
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

    /// Publish a snapshot, and remember its id and size. The caller holds the snapshot lock.
    fn publish(&self, staged: StagedSnapshot) -> Result<(), StorageError> {
        let id = staged.id().clone();
        let published = staged.publish();

        // After an error, the id stays unknown, so that the next use reads the files.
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

    /// When the newest snapshot was written. `None`: there is none.
    pub fn snapshot_time(&self) -> Option<SystemTime> {
        self.newest_file()?.modified().ok()
    }

    fn newest_file(&self) -> Option<Arc<dyn DiskFile>> {
        let names = self.shared.disk.list().ok()?;
        let name = names.iter().rfind(|name| file::is_snapshot(name))?;
        self.shared.disk.open(name).ok()
    }

    /// The id of the newest snapshot. It usually comes from memory, without waiting for a snapshot that is being
    /// written or read. If no snapshot was opened or written yet, or if the newest was found damaged, this reads the
    /// file like [`open_snapshot`](Self::open_snapshot).
    pub fn newest_snapshot(&self) -> Result<Option<SnapshotId>, StorageError> {
        let known = self.runner.newest_snapshot.lock().clone();
        match known {
            Some(known) => Ok(Some(known)),
            None => Ok(self.open_snapshot()?.map(|reader| reader.id())),
        }
    }

    /// Open the newest valid snapshot. Damaged ones are skipped; that is an error only if the log was purged beyond the
    /// snapshot that was found.
    pub fn open_snapshot(&self) -> Result<Option<SnapshotReader>, StorageError> {
        let _not_while_written = self.runner.snapshot_lock.lock();
        let opened = file::open_newest(&*self.shared.disk);

        // Remember the id only if no newer snapshot was skipped as damaged.
        *self.runner.newest_snapshot.lock() = match &opened {
            Ok((Some(reader), None)) => Some(reader.id()),
            _ => None,
        };
        let (reader, skipped) = opened?;
        if let Some(reader) = &reader {
            self.shared.snapshot_bytes.store(reader.bytes(), Ordering::Relaxed);
        }

        let purged = self.shared.memory.lock().index.purged.map(|purged| purged.index);
        let covered = reader.as_ref().map(|reader| reader.last.index);
        match skipped {
            Some(damaged) if covered < purged => Err(damaged),
            _ => Ok(reader),
        }
    }

    /// The highest index up to which this directory holds everything: the last entry of the log or of the newest
    /// snapshot. The snapshot may be ahead of the log if the process ended before it recorded the purge.
    pub fn highest_index(&self) -> u64 {
        let snapshot_end = self.newest_snapshot().ok().flatten().map(|snapshot| snapshot.last.index);
        let log_end = self.state().last.map(|id| id.index);
        log_end.max(snapshot_end).unwrap_or(0)
    }

    /// An error if the newest snapshot does not cover the purge point, which means that a snapshot file is missing.
    /// `newest` is the last entry of that snapshot. The caller must have read `purged` first: otherwise a new snapshot
    /// and a purge between the two reads would look like a missing file.
    pub fn check_coverage(&self, purged: Option<EntryId>, newest: Option<EntryId>) -> Result<(), StorageError> {
        let purged = purged.map(|purged| purged.index);
        if newest.map(|newest| newest.index) >= purged {
            return Ok(());
        }
        let what = "the log begins after this entry, and the snapshot that covers it is missing".into();
        Err(StorageError::Damaged { file: self.shared.disk.path_of(""), offset: 0, index: purged, what })
    }

    /// Read the newest snapshot file completely, bypassing the page cache, and verify it. Returns its size; 0 without a
    /// snapshot.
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
            // The next use must check the file again.
            *self.runner.newest_snapshot.lock() = None;
        }
        verified
    }
}

// Earlier names, kept for programs that use the library.
impl Log {
    #[doc(hidden)]
    pub fn reach(&self) -> u64 {
        self.highest_index()
    }
}
