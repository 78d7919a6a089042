//! Whether the node could go on writing, and start again.
//!
//! A running node needs few of its files, so it works on after they were deleted, or after the disk has run out of inodes.
//! It fails only at its next segment or its next start, and by then the owner may have stopped another node. So the node
//! looks at its data directory whenever somebody asks for its metrics. It writes nothing for that.

use super::identity::DataDirectory;
use crate::log::Log;
use crate::log::disk::lacks_inodes;
use crate::monitor::metrics::StorageFault;
use crate::text::plain;
use rustix::fs::{Access, access, statvfs};

/// With fewer free bytes, a lack of inodes only follows from the lack of blocks, as on XFS and ZFS.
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

fn check_writable(directory: &DataDirectory) -> Result<(), String> {
    for path in [directory.path.clone(), directory.log()] {
        let cannot_write = |why| format!("cannot write in {}: {}", path.display(), plain(&why));
        access(&path, Access::WRITE_OK).map_err(cannot_write)?;
        let disk = statvfs(&path).map_err(cannot_write)?;
        let free_bytes = disk.f_bavail.saturating_mul(disk.f_frsize);
        if lacks_inodes(&disk) && free_bytes >= FULL_BYTES {
            return Err(format!("the file system of {} has no free inode", path.display()));
        }
    }
    Ok(())
}
