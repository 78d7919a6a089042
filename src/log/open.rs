//! The ways to open a log, and the start of its writer.
//!
//! [`Log::inspect`] and [`Log::salvage`] must change no file, although recovery writes. So they use a [`ReadOnlyDisk`].

use parking_lot::Mutex;
use std::path::Path;
use std::sync::Arc;
use std::thread::JoinHandle;
use tracing::subscriber::NoSubscriber;

use super::disk::read_only::ReadOnlyDisk;
use super::disk::{Disk, RealDisk};
use super::error::StorageError;
use super::memory::queue::{Memory, Shared};
use super::options::{Options, Threading};
use super::recovery::{self, FetchEntries};
use super::writer::{Tail, Writer};
use super::{Log, Runner};

impl Log {
    /// Open the log in `dir`, or create it. The caller must hold the lock of the directory.
    ///
    /// A torn write is cut off. Damage to acknowledged records is an error. Of the bodies, only the last ones are
    /// verified, which may be torn because no later record proves that they were synced.
    pub fn open(dir: &Path) -> Result<Log, StorageError> {
        Log::open_with_peers(dir, &|_| Vec::new())
    }

    /// Like [`Log::open`], but damaged entries that no Raft snapshot covers are fetched from other nodes.
    pub fn open_with_peers(dir: &Path, fetch: &FetchEntries) -> Result<Log, StorageError> {
        let io = |source| StorageError::Io { operation: "open", file: dir.display().to_string(), source };
        Log::open_with_peers_on(Arc::new(RealDisk::open(dir).map_err(io)?), Options::default(), fetch)
    }

    pub fn open_on(disk: Arc<dyn Disk>, options: Options) -> Result<Log, StorageError> {
        Log::open_with_peers_on(disk, options, &|_| Vec::new())
    }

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
        // Recovery does not return whether it has cut off a torn write, but it saves a copy that is named after the
        // write's position. Copies from earlier starts may exist, so only a change of the highest position shows a new
        // one.
        let newest_torn_copy =
            || disk.list().unwrap_or_default().iter().filter_map(|name| recovery::torn_position(name)).max();
        let copy_before = newest_torn_copy();

        // On this disk, the repairs of recovery change no file, so their messages are suppressed.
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
}

fn spawn_writer(writer: Writer, shared: &Shared) -> Result<JoinHandle<()>, StorageError> {
    let io = |source| StorageError::Io { operation: "start the writer of", file: shared.disk.path_of(""), source };
    std::thread::Builder::new().name("log writer".into()).spawn(move || writer.run()).map_err(io)
}
