//! The lock that admits one process per data directory.
//!
//! A node holds an exclusive `flock` on the file `lock`, and writes its process id there, which a second process names
//! in its error.

use std::fs::{File, OpenOptions};
use std::io::{ErrorKind, Read, Write};
use std::path::Path;

use rustix::fs::{FlockOperation, flock};

use crate::error::StorageError;

/// The process id at the start of the file is padded with spaces to this length. The bytes after it must be left as
/// they are: `node::crashes` keeps the node's recent crashes there.
const PID_BYTES: usize = 20;

/// Holds the lock on a data directory until it is dropped or the process ends in any way.
#[derive(Debug)]
pub struct DirectoryLock {
    /// `None`: a reader has found no file to lock.
    _file: Option<File>,
}

impl DirectoryLock {
    /// Lock `directory`, which must exist.
    pub fn acquire(directory: &Path) -> Result<DirectoryLock, StorageError> {
        let path = directory.join("lock");
        let io = |operation, source| StorageError::Io { operation, file: path.display().to_string(), source };

        // The file is not truncated: until this process holds the lock, the content belongs to the holder.
        let opened = OpenOptions::new().read(true).write(true).create(true).truncate(false).open(&path);
        let mut file = opened.map_err(|e| io("open", e))?;
        match flock(&file, FlockOperation::NonBlockingLockExclusive) {
            Ok(()) => {}
            Err(rustix::io::Errno::WOULDBLOCK) => return Err(in_use(directory, &mut file)),
            Err(error) => return Err(io("lock", error.into())),
        }

        // The padding overwrites all of the previous id, even a longer one. Truncating the file instead would release
        // its block, and on a full disk the write could then fail.
        write!(file, "{:<PID_BYTES$}", std::process::id()).map_err(|e| io("write", e))?;
        Ok(DirectoryLock { _file: Some(file) })
    }

    /// Lock `directory` for a process that only reads. This admits other readers, and works on a read-only file system.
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

/// Readers write no id, so if a reader holds the lock, the error names the last process that held the lock exclusively.
fn in_use(directory: &Path, file: &mut File) -> StorageError {
    let mut holder = String::new();
    // The process id is only a help for the operator, so read errors are ignored.
    let _ = file.take(PID_BYTES as u64).read_to_string(&mut holder);
    let holder = if holder.trim().is_empty() { "unknown" } else { holder.trim() };
    StorageError::InUse { directory: directory.display().to_string(), holder: holder.into() }
}
