//! The Raft log of a node on disk, which is also the node's data store.
//!
//! The log is a sequence of *records* in large files, the *segments*. Most records are Raft entries; others store
//! votes, and the removal of entries. Entries, votes, bodies and Raft snapshots are opaque bytes here: this module
//! knows neither commands nor openraft. For example, a program writes 12 KiB, and Raft makes that write entry 41:
//!
//! 1. [`Log::append`] queues the entry. The writer thread appends a record to the newest segment, syncs the file, and
//!    then calls the caller's callback. Only now may the node acknowledge the entry.
//! 2. Reads of the file call [`Log::read_body`] with index 41.
//! 3. A Raft snapshot covers the entry, and [`Log::purge`] removes the entry from the Raft log. The last purged entry
//!    is the *purge point*. The body stays readable, because it is live.
//! 4. The file is deleted, so the body is dead. [`Log::reclaim`] frees its space.
//!
//! An *import* is a body that is stored without its entry, for example when a node installs a peer's Raft snapshot. In
//! this module, "snapshot" always means a Raft snapshot.
//!
//! Deliberately absent: replication, and timers, except for one short delay in the writer.
//!
//! Each layer uses only itself and the layers above it.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `entry` `error` `options` | what the log stores, what can go wrong, and its settings |
//! | 2 | `disk` | one directory of files: real, read-only or simulated |
//! | 3 | `segment` | the bytes of a segment file, and verified reads of its records |
//! | 4 | `memory` `space` | the index, recent entries, the queue of the writer, and the reserve on the disk |
//! | 5 | `snapshots` `sidecar` | the other files of a log: Raft snapshots, and small sidecar files |
//! | 6 | `writer` `read` `changes` | appending and reading; the calls that queue a change |
//! | 7 | `recovery` `maintenance` | opening after a crash; freeing space and repairing damage |
//! | 8 | `open` | the ways to open a log, and the start of its writer |
//!
//! # Decisions
//!
//! * One queue and one writer thread keep entries, votes, truncations, purges and imports in order: [`memory::queue`],
//!   [`writer`]. `append` only queues; entries are readable at once, from memory. Cost: everything that is queued stays
//!   in memory until it is durable, so callers must limit what they have in flight.
//! * A body is written once, in the log, and is found by the index of its entry: [`memory::index`], [`read`].
//! * After a failed write or sync, the log is closed for writing. None of the affected records is acknowledged. Reads
//!   continue. The process must end; the next start recovers the log: [`recovery`].
//! * A reserve keeps a node usable when its disk is full: [`space`].
//! * The space of dead bodies is released: [`maintenance::reclaim`]. Segments that are mostly dead are compacted:
//!   [`maintenance::compact`].
//! * [`segment::format`] documents the layout of segments, [`snapshots::file`] that of Raft snapshots.
//!
//! Cost of one durable append: its bytes, 64 to 127 bytes of header and padding, and 4 bytes for each 16 KiB of body.
//! All entries that are queued together share one `pwritev` and one `fdatasync`. While appends are small, the writer
//! also writes zeros ahead of them.

pub mod disk;
mod maintenance;
mod memory;

mod changes;
mod entry;
mod error;
mod open;
mod options;
mod read;
mod recovery;
mod segment;
mod sidecar;
mod snapshots;
mod space;
#[cfg(test)]
mod tests;
mod writer;

use bytes::Bytes;
use keelfs_base::telemetry::timings::Timings;
use parking_lot::Mutex;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;

use memory::queue::Shared;
use read::Bodies;
use writer::Writer;

pub use disk::lock::DirectoryLock;
pub use disk::simulated;
pub use entry::{Body, Entry, EntryId};
pub use error::{StorageError, is_full};
pub use maintenance::compact::Compaction;
pub use memory::queue::{Done, LogState};
pub use options::{Options, Threading};
pub use recovery::FetchEntries;
pub use segment::ReadAhead;
pub use snapshots::file::{SnapshotId, SnapshotReader, StagedSnapshot};
pub use space::FreeSpace;

pub const VOTE_BYTES_MAX: usize = 1024;

/// The log of one node. Clones share it. When the last one is dropped, everything that is queued is written and the
/// writer ends.
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
    runner: Arc<Runner>,
}

/// Owns the writer. Snapshots, reclaims and the reserve have a lock each, so that they do not wait for each other.
struct Runner {
    shared: Arc<Shared>,
    /// With [`Threading::Own`].
    thread: Option<JoinHandle<()>>,
    /// With [`Threading::Pumped`].
    pumped: Mutex<Option<Writer>>,
    /// Held while a snapshot is written or opened.
    snapshot_lock: Mutex<()>,
    /// `None`: there is no snapshot, or its file must be read to find out.
    newest_snapshot: Mutex<Option<SnapshotId>>,
    reclaim_lock: Mutex<()>,
    replenish_lock: Mutex<()>,
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.shared.close();
        if let Some(writer) = self.pumped.get_mut() {
            while writer.pump() {}
        }

        let Some(thread) = self.thread.take() else { return };
        // A callback may drop the last clone. Then this is the writer thread, which cannot wait for itself.
        if thread.thread().id() == std::thread::current().id() {
            return;
        }
        let joined = thread.join();
        if joined.is_err() {
            tracing::error!("the writer thread of the log panicked");
        }
    }
}

impl Log {
    /// Run the writer once, with [`Threading::Pumped`]. False if there was no work, or the log has failed.
    pub fn pump(&self) -> bool {
        self.runner.pumped.lock().as_mut().is_some_and(Writer::pump)
    }

    /// The last vote that was saved. It may not be durable yet.
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.memory.lock().vote.clone()
    }

    /// The last entry that is known to be committed, but at most the last durable one.
    pub fn committed(&self) -> Option<EntryId> {
        self.shared.memory.lock().durable_committed()
    }

    pub fn state(&self) -> LogState {
        self.shared.memory.lock().state()
    }

    /// The entries of `from..to` that the log holds, in order, up to `max_bytes` of commands and bodies, but at least
    /// one. If `bodies` is false, bodies are returned as [`Body::Absent`]. Checksums are verified.
    pub fn entries(&self, from: u64, to: u64, max_bytes: usize, bodies: bool) -> Result<Vec<Entry>, StorageError> {
        self.shared.entries(from, to, max_bytes, if bodies { Bodies::Read } else { Bodies::Skip })
    }

    /// The id of an entry of the log, or of the purge point.
    pub fn entry_id(&self, index: u64) -> Option<EntryId> {
        self.shared.memory.lock().index.id(index)
    }

    /// Read a part of the body of entry `index`, which may be purged. Checksums are verified.
    pub fn read_body(&self, index: u64, offset: u32, length: u32) -> Result<Bytes, StorageError> {
        self.shared.read_body(index, offset, length)
    }

    /// Like [`Log::read_body`], but never waits for the disk. `None`: these bytes are not in memory.
    pub fn cached_body(&self, index: u64, offset: u32, length: u32) -> Option<Bytes> {
        self.shared.cached_body(index, offset, length)
    }

    /// Whether the log lists a body for this entry. A reclaim is not recorded on disk, so a restart may list a
    /// reclaimed body again, until the next [`Log::reclaim`]. If its space was freed, reading it returns `NoBody`.
    pub fn has_body(&self, index: u64) -> bool {
        self.shared.has_body(index)
    }

    pub fn has_import(&self, index: u64) -> bool {
        let body = self.shared.memory.lock().index.body(index);
        body.is_some_and(|body| body.kind == segment::format::RecordKind::Import)
    }

    /// `None` if [`Log::has_body`] is false.
    pub fn body_length(&self, index: u64) -> Option<u32> {
        self.shared.body_length(index)
    }

    /// Bytes appended after entry `index`, which a restart would replay.
    pub fn bytes_since(&self, index: u64) -> u64 {
        self.shared.memory.lock().index.bytes_since(index)
    }

    pub fn free_space(&self) -> FreeSpace {
        self.shared.free_space()
    }

    /// What [`Log::free_space`] would return after `freed_bytes` were returned to the file system.
    #[doc(hidden)]
    pub fn free_space_after(&self, freed_bytes: u64) -> FreeSpace {
        self.shared.free_space_after(freed_bytes)
    }

    /// The bytes that the next snapshot may use, and its expected size.
    pub fn space_for_snapshot(&self) -> (u64, u64) {
        let last_bytes = self.shared.snapshot_bytes.load(Ordering::Relaxed);
        let expected_bytes = last_bytes + last_bytes / 2;
        (self.shared.space_for_snapshot(), expected_bytes)
    }

    /// Whether [`replenish`](Self::replenish) has work to do. Cheap.
    pub fn is_reserve_incomplete(&self) -> bool {
        self.shared.next_reserve_step().is_some()
    }

    /// Complete the reserve as far as the disk has space. Does not wait for a reclaim in progress.
    pub fn replenish(&self) -> Result<(), StorageError> {
        let _one_at_a_time = self.runner.replenish_lock.lock();
        self.shared.replenish()
    }

    /// The disk space that the log occupies, without the reserve.
    pub fn bytes_on_disk(&self) -> u64 {
        let segments: Vec<_> = self.shared.memory.lock().segments.values().cloned().collect();
        segments.iter().map(|segment| segment.file.allocated().unwrap_or(segment.header.bytes)).sum()
    }

    /// How long the writer's syncs took.
    pub fn syncs(&self) -> &Timings {
        &self.shared.syncs
    }

    /// Register a callback for the first fatal error of the writer. If the log has already failed, it is called at
    /// once.
    pub fn on_failure(&self, call: Box<dyn FnOnce(Arc<StorageError>) + Send>) {
        let mut memory = self.shared.memory.lock();
        match memory.failed.clone() {
            None => memory.on_failure.push(call),
            Some(error) => {
                drop(memory);
                call(error);
            }
        }
    }
}
