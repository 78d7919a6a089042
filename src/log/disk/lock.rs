//! The lock that admits one process per data directory.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

use crate::error::StorageError;

/// Holds the lock on a data directory until it is dropped or the process ends in any way.
#[derive(Debug)]
pub struct DirectoryLock {
    _file: Option<File>,
}

impl DirectoryLock {
    /// Lock `directory`, which must exist. The error `InUse` names the process that holds the lock.
    pub fn acquire(directory: &Path) -> Result<DirectoryLock, StorageError> {
        let path = directory.join("lock");
        let io = |operation| {
            let file = path.display().to_string();
            move |source| StorageError::Io { operation, file, source }
        };
        // Not truncated: until this process holds the lock, the content belongs to the holder.
        let mut options = OpenOptions::new();
        let mut file = options.read(true).write(true).create(true).truncate(false).open(&path).map_err(io("open"))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(in_use(directory, &mut file)),
            Err(error) => return Err(io("lock")(error.into())),
        }
        // Overwritten in place with a fixed length: on a full disk, a truncated file could not get its block back.
        write!(file, "{:<20}", std::process::id()).map_err(io("write"))?;
        Ok(DirectoryLock { _file: Some(file) })
    }

    /// The same for a process that only reads. It admits other readers, and works on a read-only file system.
    pub fn acquire_shared(directory: &Path) -> Result<DirectoryLock, StorageError> {
        let path = directory.join("lock");
        let io = |operation, source| StorageError::Io { operation, file: path.display().to_string(), source };
        let mut file = match File::open(&path) {
            Ok(file) => file,
            // No node has run here, or this is a copy without that file.
            Err(error) if error.kind() == ErrorKind::NotFound => return Ok(DirectoryLock { _file: None }),
            Err(error) => return Err(io("open", error)),
        };
        match flock(&file, FlockOperation::NonBlockingLockShared) {
            Ok(()) => Ok(DirectoryLock { _file: Some(file) }),
            Err(rustix::io::Errno::WOULDBLOCK) => Err(in_use(directory, &mut file)),
            Err(error) => Err(io("lock", error.into())),
        }
    }
}

fn in_use(directory: &Path, file: &mut File) -> StorageError {
    let mut holder = String::new();
    // The process id is only a help for the operator, so read errors are ignored.
    let _ = file.take(20).read_to_string(&mut holder);
    let holder = if holder.trim().is_empty() { "unknown" } else { holder.trim() };
    StorageError::InUse { directory: directory.display().to_string(), holder: holder.into() }
}
