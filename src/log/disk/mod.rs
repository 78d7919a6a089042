//! All disk access of the log: one directory of files.
//!
//! The log uses the disk only through [`Disk`] and [`DiskFile`]. [`RealDisk`] is a directory of the host;
//! [`simulated::SimulatedDisk`] is one in memory that can lose power. The traits promise no more than POSIX: a write
//! is durable after `sync_data` of its file, a name after `sync_dir`; until then, any part of them may survive a crash.
//! For example, a new segment is safe only after a write, `sync_data`, a rename and `sync_dir`. If the log forgets one
//! of these steps, a crash of the simulated disk can lose the segment, as a real power failure could.
//!
//! Deliberately absent: retries of a failed sync. After the first failure the kernel marks the pages clean, and a
//! second sync succeeds without writing them. So after an error, the log is not written any more.

#[doc(hidden)]
pub mod damage;
pub(crate) mod descriptors;
pub mod lock;
pub mod read_only;
mod real;
mod real_file;
pub mod simulated;

pub use real::{RealDisk, lacks_inodes};

use std::io::{self, IoSlice};
use std::sync::Arc;
use std::time::SystemTime;

use super::error::StorageError;

/// A flat directory of files. Names contain no separators.
pub trait Disk: Send + Sync + 'static {
    /// Open an existing file for reading and writing.
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Create an empty file. An existing file is truncated.
    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>>;
    /// Rename a file atomically. An existing file `to` is replaced.
    fn rename(&self, from: &str, to: &str) -> io::Result<()>;
    fn remove(&self, name: &str) -> io::Result<()>;
    /// All names, sorted.
    fn list(&self) -> io::Result<Vec<String>>;
    /// Make creations, renames and removals durable.
    fn sync_dir(&self) -> io::Result<()>;
    /// Bytes that are free for new files; 0 if no file can be created.
    fn free_bytes(&self) -> io::Result<u64>;
    /// The length of a file. Meant for files that are checked so often that the kernel has their metadata in its cache,
    /// so the call is not expected to wait for the disk.
    fn cached_length(&self, name: &str) -> io::Result<u64> {
        self.open(name)?.length()
    }
    /// The path of a file for messages.
    fn path_of(&self, name: &str) -> String;
    /// An error that names the file; `operation` is a verb.
    fn io_error(&self, operation: &'static str, name: &str, source: io::Error) -> StorageError {
        StorageError::Io { operation, file: self.path_of(name), source }
    }
}

/// An open file. It stays readable after its name is removed.
pub trait DiskFile: Send + Sync {
    /// Allocate `0..bytes` and extend the file to this length. Existing content is kept.
    fn preallocate(&self, bytes: u64) -> io::Result<()>;
    /// Write all slices, one after the other, from `offset` on.
    fn write_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()>;
    /// Fill `buffer` from `offset` on. An error if the file is shorter.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    /// Make all writes to this file durable.
    fn sync_data(&self) -> io::Result<()>;
    /// Release the blocks of this range, which then reads as zeros.
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()>;
    /// Like [`read_at`](Self::read_at), but from the disk itself, because an intact copy in the page cache would hide
    /// damage on the disk. The page cache is left as it is, if the file system supports direct reads.
    fn read_past_cache(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_at(offset, buffer)
    }
    /// Length in bytes.
    fn length(&self) -> io::Result<u64>;
    /// Bytes that the file occupies on the disk.
    fn allocated(&self) -> io::Result<u64>;
    /// When the file was last written.
    fn modified(&self) -> io::Result<SystemTime> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether this name still leads to the open file, and not to a copy.
    fn has_name(&self, _name: &str) -> io::Result<bool> {
        Ok(true)
    }
    /// Allow the file to be closed between uses, and to be opened again by this name, because a log may have more files
    /// than the process has descriptors. The file must be durable, and must keep the name until
    /// [`keep_open`](Self::keep_open).
    fn release(&self, _name: &str) {}
    /// Undo [`release`](Self::release): hold a descriptor again, so that the file can be renamed or removed.
    fn keep_open(&self) -> io::Result<()> {
        Ok(())
    }
}
