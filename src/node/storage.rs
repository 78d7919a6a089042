//! Whether the node could go on writing, and start again.
//!
//! A running node opens few of its files again. So it does not notice if somebody deletes them, or if the disk runs out
//! of inodes. It fails only when it creates its next segment, or at its next start. By then the operator may have
//! stopped another node, and the majority is lost. To warn earlier, the node checks its data directory
//! regularly, and whenever somebody asks for its metrics. The check writes nothing.

use super::identity::DataDirectory;
use keelfs_base::text::plain;
use keelfs_log::Log;
use keelfs_log::disk::lacks_inodes;
use keelfs_monitor::metrics::StorageFault;
use keelfs_raft::pauses::until_next;
use parking_lot::Mutex;
use rustix::fs::{Access, StatVfs, access, statvfs};
use std::sync::Arc;
use std::time::Duration;
use tokio::task::spawn_blocking;
use tokio_util::sync::CancellationToken;

/// A disk with less free space counts as full. XFS and ZFS make inodes from free blocks, so when they are full, they
/// also report a lack of inodes. That lack is no fault of its own, and is not reported here.
const FULL_BYTES: u64 = 64 << 20;
const CHECK_INTERVAL: Duration = Duration::from_secs(10);

/// Checks the data directory, and logs when a fault begins and ends.
pub(super) struct StorageWatch {
    directory: DataDirectory,
    log: Log,
    /// The message about the present fault, if there is one.
    logged: Mutex<Option<String>>,
}

impl StorageWatch {
    pub fn new(directory: DataDirectory, log: Log) -> StorageWatch {
        StorageWatch { directory, log, logged: Mutex::default() }
    }

    /// Check regularly until `stop`, so that the log tells when a fault began even if nobody has asked.
    pub async fn run(self: Arc<Self>, stop: CancellationToken) {
        let checking = async {
            loop {
                until_next(CHECK_INTERVAL).await;
                let watch = self.clone();
                let _ = spawn_blocking(move || watch.check()).await;
            }
        };
        stop.run_until_cancelled(checking).await;
    }

    /// Returns the first fault. May wait for the disk.
    pub fn check(&self) -> Result<(), StorageFault> {
        let checked = find_fault(&self.directory, &self.log);
        let message = checked.as_ref().err().map(describe);
        let previous = std::mem::replace(&mut *self.logged.lock(), message.clone());
        match message {
            _ if message == previous => {}
            Some(message) => tracing::error!("{message}; stop no node, and see `keelfs status`"),
            None => tracing::warn!("the data directory is complete and usable again"),
        }
        checked
    }
}

fn describe(fault: &StorageFault) -> String {
    match fault {
        StorageFault::Missing(what) => format!("this node may not start again, because {what}"),
        StorageFault::Unusable(why) => format!("this node may fail at any time, because {why}"),
    }
}

fn find_fault(directory: &DataDirectory, log: &Log) -> Result<(), StorageFault> {
    let missing_beside_log = directory.missing_file().map_err(|error| StorageFault::Unusable(error.message))?;
    if let Some(what) = missing_beside_log {
        return Err(StorageFault::Missing(what));
    }
    let missing_in_log = log.missing_file().map_err(|error| StorageFault::Unusable(plain(&error)))?;
    if let Some(what) = missing_in_log {
        return Err(StorageFault::Missing(what));
    }
    check_writable(directory).map_err(StorageFault::Unusable)
}

fn check_writable(directory: &DataDirectory) -> Result<(), String> {
    for path in [directory.path.clone(), directory.log()] {
        let cannot_write = |why| format!("cannot write in {}: {}", path.display(), plain(&why));
        access(&path, Access::WRITE_OK).map_err(cannot_write)?;
        let disk = statvfs(&path).map_err(cannot_write)?;
        if lacks_only_inodes(&disk) {
            return Err(format!("the file system of {} has no free inode", path.display()));
        }
    }
    Ok(())
}

fn lacks_only_inodes(disk: &StatVfs) -> bool {
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    lacks_inodes(disk) && free_bytes >= FULL_BYTES
}
