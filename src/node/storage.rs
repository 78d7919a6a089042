//! Whether the node could go on writing, and start again.
//!
//! A running node opens few of its files again. So it does not notice if somebody deletes them, or if the disk runs out
//! of inodes. It fails only when it creates its next segment, or at its next start. By then the operator may have
//! stopped another node, and the majority is lost. To warn earlier, the node checks its data directory whenever
//! somebody asks for its metrics. The check writes nothing.

use super::identity::DataDirectory;
use crate::log::Log;
use crate::log::disk::lacks_inodes;
use crate::monitor::metrics::StorageFault;
use crate::text::plain;
use rustix::fs::{Access, StatVfs, access, statvfs};

/// A disk with less free space counts as full. XFS and ZFS make inodes from free blocks, so when they are full, they
/// also report a lack of inodes. That lack is no fault of its own, and is not reported here.
const FULL_BYTES: u64 = 64 << 20;

/// Finds the first fault of the data directory. May wait for the disk.
pub(super) fn check(directory: &DataDirectory, log: &Log) -> Result<(), StorageFault> {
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

/// Fails if the node could not create a file in the data directory, or in the directory of the log.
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

/// Whether the disk has no free inode, although it has space. See [`FULL_BYTES`].
fn lacks_only_inodes(disk: &StatVfs) -> bool {
    let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
    lacks_inodes(disk) && free_bytes >= FULL_BYTES
}
