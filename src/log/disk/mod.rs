//! All disk access of the log: one directory of files.
//!
//! The log uses the disk only through [`Disk`] and [`DiskFile`], so that tests can substitute a
//! [`simulated::SimulatedDisk`] that loses power. The traits promise no more than POSIX: a write is durable after
//! `sync_data` of its file, a name after `sync_dir`; until then, any part of them may survive a crash.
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
    /// The length of a file that is checked so often that the kernel has its metadata in its cache. The call is not
    /// expected to wait for the disk.
    fn cached_length(&self, name: &str) -> io::Result<u64> {
        self.open(name)?.length()
    }
    /// The path of a file for messages.
    fn path_of(&self, name: &str) -> String;
    /// `operation` is a verb.
    fn io_error(&self, operation: &'static str, name: &str, source: io::Error) -> StorageError {
        StorageError::Io { operation, file: self.path_of(name), source }
    }
}

/// An open file. It stays readable after its name is removed.
pub trait DiskFile: Send + Sync {
    /// Allocate `0..bytes` and extend the file to this length. Existing content is kept.
    fn preallocate(&self, bytes: u64) -> io::Result<()>;
    fn write_at(&self, offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()>;
    /// An error if the file ends before `buffer` is full.
    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()>;
    fn sync_data(&self) -> io::Result<()>;
    /// Release the blocks of this range, which then reads as zeros.
    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()>;
    /// Like [`read_at`](Self::read_at), but from the disk itself, because an intact copy in the page cache would hide
    /// damage on the disk. The page cache is left as it is, if the file system supports direct reads.
    fn read_past_cache(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        self.read_at(offset, buffer)
    }
    fn length(&self) -> io::Result<u64>;
    /// Bytes that the file occupies on the disk.
    fn allocated(&self) -> io::Result<u64>;
    fn modified(&self) -> io::Result<SystemTime> {
        Err(io::ErrorKind::Unsupported.into())
    }
    /// Whether this name still leads to the open file, and not to a copy.
    fn has_name(&self, _name: &str) -> io::Result<bool> {
        Ok(true)
    }
    /// Allow the file to be closed between uses, and to be opened again by this name. The file must be durable, and
    /// must keep the name until [`keep_open`](Self::keep_open).
    fn release(&self, _name: &str) {}
    /// Undo [`release`](Self::release): hold a descriptor again, so that the file can be renamed or removed.
    fn keep_open(&self) -> io::Result<()> {
        Ok(())
    }
}
