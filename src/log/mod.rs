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
//!    is the *purge point*. The body stays readable, because it is *live*: the file still refers to it.
//! 4. The file is deleted, so the body is *dead*. [`Log::reclaim`] frees its space.
//!
//! A node can also store a body without its entry, for example when it installs a peer's Raft snapshot. Such a body is
//! an *import*. In this module, "snapshot" always means a Raft snapshot.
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
//! | 6 | `writer` `read` | appending and reading |
//! | 7 | `recovery` `maintenance` | opening after a crash; freeing space and repairing damage |
//!
//! # Decisions
//!
//! * One queue and one writer thread keep entries, votes, truncations, purges and imports in order: [`memory::queue`],
//!   [`writer`]. `append` only queues; entries are readable at once, from memory. Cost: everything that is queued stays
//!   in memory until it is durable, so callers must limit what they have in flight.
//! * A body is written once, in the log, and is found by the index of its entry: [`memory::index`], [`read`]. The body
//!   of a purged entry is kept until [`Log::reclaim`] finds it dead.
//! * After a failed write or sync, the log is closed for writing. None of the affected records is acknowledged, and
//!   nothing is written or synced again. Reads continue. The process must end; the next start recovers the log:
//!   [`recovery`].
//! * The *reserve*, a few preallocated files for future segments, keeps a node usable when its disk is full: [`space`].
//! * The space of dead bodies is released: [`maintenance::reclaim`]. Segments that are mostly dead are compacted:
//!   [`maintenance::compact`].
//! * [`segment::format`] documents the layout of segments, [`snapshots::file`] that of Raft snapshots.
//! * The disk is a trait with three implementations: [`disk::RealDisk`], [`simulated::SimulatedDisk`], and the
//!   read-only [`disk::read_only::ReadOnlyDisk`].
//!
//! Cost of one durable append: its bytes, 64 to 127 bytes of header and padding, and 4 bytes for each 16 KiB of body.
//! All entries that are queued together share one `pwritev` and one `fdatasync`. While appends are small, the writer
//! also writes zeros ahead of them, because a sync is faster if it only overwrites written blocks.

pub mod disk;
mod maintenance;
mod memory;

mod entry;
mod error;
mod options;
mod read;
mod recovery;
mod released;
mod segment;
mod sidecar;
mod snapshots;
mod space;
#[cfg(test)]
mod tests;
mod writer;

use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::thread::JoinHandle;
use tracing::subscriber::NoSubscriber;

use bytes::Bytes;
use parking_lot::Mutex;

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

// Earlier names, kept for programs that use the library.
#[doc(hidden)]
pub use {FreeSpace as Room, disk::read_only as untouched};

use disk::read_only::ReadOnlyDisk;
use disk::{Disk, RealDisk};
use keelfs_base::telemetry::timings::Timings;
use memory::queue::{Job, Memory, Shared};
use writer::{Tail, Writer};

/// Longest vote, in bytes.
pub const VOTE_BYTES_MAX: usize = 1024;

/// The log of one node. Clones share it. When the last one is dropped, everything that is queued is written and the
/// writer ends.
#[derive(Clone)]
pub struct Log {
    shared: Arc<Shared>,
    runner: Arc<Runner>,
}

/// Owns the writer, and stops it when the last clone of the log is dropped. Also holds the locks of background work:
/// snapshots, reclaims and the reserve have a lock each, so that they do not wait for each other.
struct Runner {
    shared: Arc<Shared>,
    /// The thread that runs the writer, with [`Threading::Own`].
    thread: Option<JoinHandle<()>>,
    /// The writer itself, with [`Threading::Pumped`]: it has no thread, and works only during [`Log::pump`].
    pumped: Mutex<Option<Writer>>,
    /// Held while a snapshot is written or opened.
    snapshot_lock: Mutex<()>,
    /// The cached id of the newest snapshot. `None`: there is no snapshot, or its file must be read to find out.
    newest_snapshot: Mutex<Option<SnapshotId>>,
    /// Held during [`Log::reclaim`].
    reclaim_lock: Mutex<()>,
    /// Held during [`Log::replenish`].
    replenish_lock: Mutex<()>,
}

impl Drop for Runner {
    fn drop(&mut self) {
        self.shared.close();
        // A writer without a thread must write the rest of its queue here.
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
    /// Open the log in `dir`, or create it. The caller must hold the lock of the directory.
    ///
    /// A *torn write* is an unacknowledged write at the end of the log that a crash has interrupted. It is cut off, and
    /// a copy of it is kept. Damage to acknowledged records is an error. Opening verifies only the last bodies of the
    /// log, which may be torn because no later record proves that they were synced.
    pub fn open(dir: &Path) -> Result<Log, StorageError> {
        Log::open_with_peers(dir, &|_| Vec::new())
    }

    /// Like [`Log::open`]. Damaged entries that no snapshot covers are fetched from other nodes with `fetch`.
    pub fn open_with_peers(dir: &Path, fetch: &FetchEntries) -> Result<Log, StorageError> {
        let io = |source| StorageError::Io { operation: "open", file: dir.display().to_string(), source };
        Log::open_with_peers_on(Arc::new(RealDisk::open(dir).map_err(io)?), Options::default(), fetch)
    }

    /// [`Log::open`] on any disk.
    pub fn open_on(disk: Arc<dyn Disk>, options: Options) -> Result<Log, StorageError> {
        Log::open_with_peers_on(disk, options, &|_| Vec::new())
    }

    /// [`Log::open_with_peers`] on any disk.
    pub fn open_with_peers_on(
        disk: Arc<dyn Disk>,
        options: Options,
        fetch: &FetchEntries,
    ) -> Result<Log, StorageError> {
        let (memory, tail) = recovery::recover(&*disk, &options, fetch)?;
        Log::start(disk, options, memory, tail)
    }

    /// Open a log only to read it. Also returns whether it ends in a torn write, which is left out.
    pub fn inspect(disk: ReadOnlyDisk, options: Options) -> Result<(Log, bool), StorageError> {
        let disk = Arc::new(disk);
        // Recovery saves a torn write in a file whose name is the position of that write. Such copies from earlier
        // starts may exist already, so only a change of the highest position shows that this recovery has cut one off.
        let newest_torn_copy =
            || disk.list().unwrap_or_default().iter().filter_map(|name| recovery::torn_position(name)).max();
        let copy_before = newest_torn_copy();

        // Recovery logs the repairs that it makes. On this disk they change no file, so those messages are suppressed.
        let log = tracing::subscriber::with_default(NoSubscriber::new(), || Log::open_on(disk.clone(), options))?;
        let ends_in_torn_write = newest_torn_copy() != copy_before;
        Ok((log, ends_in_torn_write))
    }

    /// Open what is left of a log that is too damaged to be opened, only to read it. Also returns the damage.
    pub fn salvage(disk: ReadOnlyDisk, options: Options) -> Result<(Log, Vec<StorageError>), StorageError> {
        let mut damage = Vec::new();
        let (memory, tail) = recovery::salvage(&disk, &options, &mut damage)?;
        Ok((Log::start(Arc::new(disk), options, memory, tail)?, damage))
    }

    /// Start the writer of a recovered log. `tail` is the place in the last segment where the writer continues.
    fn start(disk: Arc<dyn Disk>, options: Options, memory: Memory, tail: Tail) -> Result<Log, StorageError> {
        let threading = options.threading;
        let shared = Arc::new(Shared::new(disk, options, memory));
        let writer = Writer::new(shared.clone(), tail);
        let (thread, pumped) = match threading {
            Threading::Pumped => (None, Some(writer)),
            Threading::Own => (Some(spawn_writer(writer, &shared)?), None),
        };
        let runner = Runner {
            shared: shared.clone(),
            thread,
            pumped: Mutex::new(pumped),
            snapshot_lock: Mutex::new(()),
            newest_snapshot: Mutex::new(None),
            reclaim_lock: Mutex::new(()),
            replenish_lock: Mutex::new(()),
        };
        Ok(Log { shared, runner: Arc::new(runner) })
    }

    /// Run the writer once, if the owner runs it ([`Threading::Pumped`]). False if there was no work, or the log has
    /// failed.
    pub fn pump(&self) -> bool {
        self.runner.pumped.lock().as_mut().is_some_and(Writer::pump)
    }

    /// Queue entries that continue the log. They are readable at once. The writer thread calls `done`, in order, when
    /// they are durable. If the first index exists already, the log is truncated before it.
    pub fn append(&self, entries: Vec<Entry>, done: Done) {
        self.shared.submit(done, |memory| {
            self.check_entries(memory, &entries)?;
            if let Some(first) = entries.first().filter(|first| first.id.index < memory.index.next()) {
                memory.truncate(first.id.index);
            }
            for entry in entries {
                memory.append(entry);
            }
            Ok(())
        });
    }

    /// An error unless the entries are consecutive, begin within the log or right after it, and fit in a segment.
    fn check_entries(&self, memory: &Memory, entries: &[Entry]) -> Result<(), StorageError> {
        let Some(first) = entries.first() else { return Ok(()) };
        let next = memory.index.next();
        let continues_log = (memory.index.first()..=next).contains(&first.id.index);
        for (entry, index) in entries.iter().zip(first.id.index..) {
            if !continues_log || entry.id.index != index {
                return Err(self.shared.invalid_call(format!("entry {}, but {next} is next", entry.id.index)));
            }
            match &entry.body {
                Body::Bytes(body) => self.shared.check_size("an entry", entry.command.len(), body.len())?,
                // `Absent` gives only the length of a body. The writer needs the bytes, unless the body is empty.
                Body::Absent(0) => self.shared.check_size("an entry", entry.command.len(), 0)?,
                Body::Absent(_) => return Err(self.shared.invalid_call(format!("entry {index} has no body"))),
            }
        }
        Ok(())
    }

    /// Record a vote: opaque bytes, at most 1 KiB. Ordered with the appends; `done` is called when it is durable.
    pub fn save_vote(&self, vote: Bytes, done: Done) {
        self.shared.submit(done, |memory| {
            if vote.len() > VOTE_BYTES_MAX {
                let why = format!("a vote of {} bytes, at most {VOTE_BYTES_MAX} are allowed", vote.len());
                return Err(self.shared.invalid_call(why));
            }
            memory.vote = Some(vote.clone());
            memory.push(Job::Vote(vote));
            Ok(())
        });
    }

    /// The last vote that was saved. It may not be durable yet.
    pub fn vote(&self) -> Option<Bytes> {
        self.shared.memory.lock().vote.clone()
    }

    /// Record how far the log is known to be committed; `None` if nothing is. Becomes durable with a later sync.
    pub fn save_committed(&self, committed: Option<EntryId>) {
        let mut memory = self.shared.memory.lock();
        memory.set_committed(committed);
        // A writer that is busy, or waits for its short delay, will read the new value by itself. That is the usual
        // case, and a needless wake-up for each entry would take time from other work. Only an idle writer would sleep
        // on until the next job.
        if memory.is_writer_idle {
            self.shared.wake();
        }
    }

    /// The last entry that is known to be committed, but at most the last durable one.
    pub fn committed(&self) -> Option<EntryId> {
        self.shared.memory.lock().durable_committed()
    }

    /// Remove all entries after `last`, or all if it is `None`. Ordered with the appends.
    pub fn truncate_after(&self, last: Option<EntryId>, done: Done) {
        self.shared.submit(done, |memory| {
            let first_removed = last.map_or(0, |last| last.index + 1).max(memory.index.first());
            if first_removed < memory.index.next() {
                memory.truncate(first_removed);
            }
            Ok(())
        });
    }

    /// Remove the entries up to and including `upto` from the Raft log. Their bodies stay until [`Log::reclaim`].
    /// `upto` may be after the last entry, when a snapshot was installed: then the log is empty and continues after
    /// `upto`.
    ///
    /// A snapshot from another node may contradict this log. For example:
    ///
    /// 1. This log ends with entry 42, and knows that 41 is committed.
    /// 2. A new leader commits another entry 42, and later sends a snapshot up to entry 50.
    /// 3. A plain purge up to 50 would keep this log's body 42, and files would read it in place of the committed body.
    ///
    /// So if the log does not hold the entry `upto`, all entries that are not known to be committed are truncated
    /// first, together with their bodies.
    pub fn purge(&self, upto: EntryId, done: Done) {
        self.shared.submit(done, |memory| {
            if memory.index.purged.is_some_and(|purged| purged.index >= upto.index) {
                return Ok(());
            }

            // `upto` can precede the first entry only after `begin_at`. Such a purge contradicts no entry of the log.
            let lacks_upto = upto.index >= memory.index.first() && memory.index.id(upto.index) != Some(upto);
            if lacks_upto {
                // Keep the entries that are both committed and durable.
                let first_uncertain = memory.durable_committed().map_or(0, |committed| committed.index + 1);
                let first_removed = first_uncertain.max(memory.index.first());
                if first_removed < memory.index.next() {
                    memory.truncate(first_removed);
                }
            }

            memory.index.purge(upto);
            // A snapshot covers the purged entries, so they count as durable.
            memory.durable_next = memory.durable_next.max(upto.index + 1);
            memory.push(Job::Purge { upto });
            Ok(())
        });
    }

    /// Let an empty log begin at this index. Only the storage tests of openraft write such logs.
    #[doc(hidden)]
    pub fn begin_at(&self, index: u64) {
        let mut memory = self.shared.memory.lock();
        memory.index.begin_at(index);
        memory.durable_next = index;
    }

    /// Where the log begins and ends, and how far it is durable.
    pub fn state(&self) -> LogState {
        self.shared.memory.lock().state()
    }

    /// The entries of `from..to` that the log holds, in order, up to `max_bytes` of commands and bodies, but at least
    /// one. If `bodies` is false, bodies are not read and returned as [`Body::Absent`]. Checksums are verified.
    pub fn entries(&self, from: u64, to: u64, max_bytes: usize, bodies: bool) -> Result<Vec<Entry>, StorageError> {
        self.shared.entries(from, to, max_bytes, bodies)
    }

    /// The id of an entry of the log, or of the purge point.
    pub fn entry_id(&self, index: u64) -> Option<EntryId> {
        self.shared.memory.lock().index.id(index)
    }

    /// Read `length` bytes at `offset` of the body of entry `index`, which may be purged. Checksums are verified.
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

    /// Whether a body from a peer is stored for this entry ([`Log::import_body`]).
    pub fn has_import(&self, index: u64) -> bool {
        let body = self.shared.memory.lock().index.body(index);
        body.is_some_and(|body| body.kind == segment::format::RecordKind::Import)
    }

    /// Length of the body of this entry in bytes; `None` if [`Log::has_body`] is false.
    pub fn body_length(&self, index: u64) -> Option<u32> {
        self.shared.body_length(index)
    }

    /// Store a body from a peer. It is readable at once. There are two uses: this node lacks the body of an entry that
    /// is purged or soon will be, or its own copy of the body is damaged.
    pub fn import_body(&self, index: u64, body: Bytes, done: Done) {
        self.shared.submit(done, |memory| {
            self.shared.check_size("a body", 0, body.len())?;
            // An empty body counts as no body, so there is nothing to store.
            if !body.is_empty() {
                memory.import(index, body);
            }
            Ok(())
        });
    }

    /// Run `change` on the log in memory, and block until everything that is queued by then is durable.
    fn submit_and_wait(&self, change: impl FnOnce(&mut Memory)) -> Result<(), StorageError> {
        let (send, receive) = std::sync::mpsc::channel();
        let done: Done = Box::new(move |result| drop(send.send(result)));
        self.shared.submit(done, |memory| {
            change(memory);
            Ok(())
        });

        // If the writer has no thread of its own, run it here, or the wait below would never end.
        while self.pump() {}
        match receive.recv() {
            Ok(Ok(())) => Ok(()),
            Ok(Err(error)) => Err(error.duplicate()),
            Err(_) => Err(self.shared.invalid_call("the log is closed".into())),
        }
    }

    /// Bytes appended after entry `index`, which a restart would replay.
    pub fn bytes_since(&self, index: u64) -> u64 {
        self.shared.memory.lock().index.bytes_since(index)
    }

    /// Disk space for entries.
    pub fn free_space(&self) -> FreeSpace {
        self.shared.free_space()
    }

    /// What [`Log::free_space`] would return after `freed_bytes` were returned to the file system.
    #[doc(hidden)]
    pub fn free_space_after(&self, freed_bytes: u64) -> FreeSpace {
        self.shared.free_space_after(freed_bytes)
    }

    /// An earlier name, kept for programs that use the library.
    #[doc(hidden)]
    pub fn room(&self) -> FreeSpace {
        self.free_space()
    }

    /// Returns the bytes that the next snapshot may use, and its expected size: one and a half times that of the last
    /// snapshot.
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

    /// Disk space that the log occupies, in bytes, without the reserve.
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

fn spawn_writer(writer: Writer, shared: &Shared) -> Result<JoinHandle<()>, StorageError> {
    let io = |source| StorageError::Io { operation: "start the writer of", file: shared.disk.path_of(""), source };
    std::thread::Builder::new().name("log writer".into()).spawn(move || writer.run()).map_err(io)
}
