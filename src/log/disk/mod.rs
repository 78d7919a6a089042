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
pub mod simulated;

// Earlier names, kept for programs that use the library.
#[doc(hidden)]
pub use damage as rot;

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use keelfs_base::durable::sync_name;
use keelfs_base::telemetry::stalls::before_disk;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, StatVfs, fallocate, fdatasync, statvfs};

use super::error::StorageError;
use descriptors::{Descriptor, Pool};

/// Maximum number of slices in one vectored write (`IOV_MAX`).
const SLICES_MAX: usize = 1024;
/// Alignment of offsets, lengths and addresses of direct reads. It suffices for all disks.
const DIRECT_ALIGN: usize = 4096;
/// The largest size of a page in the page cache, which some ARM kernels use.
const PAGE_BYTES_MAX: u64 = 64 << 10;
/// ZFS counts the new blocks of a file some seconds late. This long after a change, the count is taken as final.
const SETTLED_AFTER: Duration = Duration::from_secs(60);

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

/// A directory of the host.
///
/// The thread that runs a node's tasks must never wait for the disk. So methods that may wait first call
/// [`before_disk`], which reports such a defect in debug builds.
pub struct RealDisk {
    directory: Arc<Path>,
    /// Keeps a limited number of the [released](DiskFile::release) files open.
    pool: Pool,
}

impl RealDisk {
    /// Open `directory`. It is created if it is missing, but its parent is not.
    pub fn open(directory: &Path) -> io::Result<RealDisk> {
        if !directory.is_dir() {
            std::fs::create_dir(directory)?;
            sync_name(directory)?;
        }
        Ok(RealDisk { directory: directory.into(), pool: Pool::default() })
    }

    fn wrap(&self, file: File) -> Arc<dyn DiskFile> {
        let descriptor = Descriptor::new(file, &self.pool);
        Arc::new(RealFile { directory: self.directory.clone(), descriptor, allocated: Mutex::default() })
    }
}

impl Disk for RealDisk {
    fn open(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        before_disk();
        let file = OpenOptions::new().read(true).write(true).open(self.directory.join(name))?;
        Ok(self.wrap(file))
    }

    fn create(&self, name: &str) -> io::Result<Arc<dyn DiskFile>> {
        before_disk();
        let path = self.directory.join(name);
        let file = OpenOptions::new().read(true).write(true).create(true).truncate(true).open(path)?;
        Ok(self.wrap(file))
    }

    fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        before_disk();
        std::fs::rename(self.directory.join(from), self.directory.join(to))
    }

    fn remove(&self, name: &str) -> io::Result<()> {
        before_disk();
        std::fs::remove_file(self.directory.join(name))
    }

    fn list(&self) -> io::Result<Vec<String>> {
        before_disk();
        let mut names = Vec::new();
        for entry in std::fs::read_dir(&self.directory)? {
            // The log uses only names that are valid UTF-8.
            if let Ok(name) = entry?.file_name().into_string() {
                names.push(name);
            }
        }
        names.sort();
        Ok(names)
    }

    fn sync_dir(&self) -> io::Result<()> {
        before_disk();
        File::open(&self.directory)?.sync_all()
    }

    fn cached_length(&self, name: &str) -> io::Result<u64> {
        Ok(self.directory.join(name).metadata()?.len())
    }

    fn free_bytes(&self) -> io::Result<u64> {
        let disk = statvfs(&*self.directory)?;
        if lacks_inodes(&disk) {
            return Ok(0);
        }
        Ok(disk.f_bavail.saturating_mul(disk.f_frsize))
    }

    fn path_of(&self, name: &str) -> String {
        self.directory.join(name).display().to_string()
    }
}

/// Whether the file system has run out of inodes, and so can create no file even with free blocks. A file system
/// without a limit on inodes, such as btrfs, reports a total of 0.
pub fn lacks_inodes(disk: &StatVfs) -> bool {
    disk.f_files > 0 && disk.f_favail == 0
}

/// An open file of a [`RealDisk`].
struct RealFile {
    directory: Arc<Path>,
    descriptor: Descriptor,
    /// The cached result of [`DiskFile::allocated`]. Each `df` on a mount asks for it for all segments, so it is kept
    /// until the file changes.
    allocated: Mutex<Option<u64>>,
}

impl DiskFile for RealFile {
    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        before_disk();
        self.change_blocks(|file| match fallocate(file, FallocateFlags::empty(), 0, bytes) {
            // Without fallocate, only the length is set. The file then gets its blocks as they are written.
            Err(rustix::io::Errno::OPNOTSUPP) if file.metadata()?.len() < bytes => file.set_len(bytes),
            Err(rustix::io::Errno::OPNOTSUPP) => Ok(()),
            other => Ok(other?),
        })
    }

    fn write_at(&self, mut offset: u64, slices: &mut [IoSlice<'_>]) -> io::Result<()> {
        before_disk();
        let mut rest = slices;
        // Advancing by 0 skips empty slices at the start. With only empty slices, the loop would fail with `WriteZero`.
        IoSlice::advance_slices(&mut rest, 0);
        while !rest.is_empty() {
            let count = rest.len().min(SLICES_MAX);
            let written = match self.change_blocks(|file| Ok(rustix::io::pwritev(file, &rest[..count], offset)?)) {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
                Ok(0) => return Err(io::ErrorKind::WriteZero.into()),
                other => other?,
            };
            offset += written as u64;
            IoSlice::advance_slices(&mut rest, written);
        }
        Ok(())
    }

    fn read_at(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        before_disk();
        self.descriptor.file()?.read_exact_at(buffer, offset)
    }

    fn sync_data(&self) -> io::Result<()> {
        before_disk();
        Ok(fdatasync(self.descriptor.file()?)?)
    }

    fn punch_hole(&self, offset: u64, bytes: u64) -> io::Result<()> {
        before_disk();
        let flags = FallocateFlags::PUNCH_HOLE | FallocateFlags::KEEP_SIZE;
        self.change_blocks(|file| match fallocate(file, flags, offset, bytes) {
            Err(rustix::io::Errno::OPNOTSUPP) => self.write_zeros(offset, bytes),
            other => Ok(other?),
        })
    }

    fn read_past_cache(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        before_disk();
        match self.read_directly(offset, buffer) {
            // EIO is the disk's own answer. Any other error may mean that the file system has no direct reads. Then
            // drop the range from the page cache, and read it normally.
            Err(error) if error.raw_os_error() != Some(libc::EIO) => {
                // The kernel drops only the pages that lie wholly in the range, so widen it to whole pages.
                let start = offset - offset % PAGE_BYTES_MAX;
                let end = (offset + buffer.len() as u64).next_multiple_of(PAGE_BYTES_MAX);
                let length = NonZeroU64::new(end - start);
                let _ = rustix::fs::fadvise(self.descriptor.file()?, start, length, rustix::fs::Advice::DontNeed);
                self.read_at(offset, buffer)
            }
            done => done,
        }
    }

    fn length(&self) -> io::Result<u64> {
        Ok(self.descriptor.metadata()?.len())
    }

    fn allocated(&self) -> io::Result<u64> {
        let mut known = self.allocated.lock();
        if let Some(bytes) = *known {
            return Ok(bytes);
        }
        let metadata = self.descriptor.metadata()?;
        // `st_blocks` counts units of 512 bytes.
        let bytes = metadata.blocks() * 512;
        // Soon after a change, the file system may still update the count of blocks, so the count is not cached yet.
        let is_settled = metadata.modified()?.elapsed().is_ok_and(|age| age > SETTLED_AFTER);
        if is_settled {
            *known = Some(bytes);
        }
        Ok(bytes)
    }

    fn modified(&self) -> io::Result<SystemTime> {
        self.descriptor.metadata()?.modified()
    }

    fn has_name(&self, name: &str) -> io::Result<bool> {
        let open = self.descriptor.metadata()?;
        let named = self.directory.join(name).metadata()?;
        Ok(open.dev() == named.dev() && open.ino() == named.ino())
    }

    fn release(&self, name: &str) {
        self.descriptor.release(self.directory.join(name));
    }

    fn keep_open(&self) -> io::Result<()> {
        before_disk();
        self.descriptor.keep_open()
    }
}

/// This range, widened to the alignment of direct reads.
fn aligned_range(offset: u64, length: usize) -> Range<u64> {
    let align = DIRECT_ALIGN as u64;
    offset - offset % align..(offset + length as u64).next_multiple_of(align)
}

impl RealFile {
    /// Run a call that may change the blocks of the file, and clear the cached result of `allocated`.
    fn change_blocks<T>(&self, call: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        let result = call(&*self.descriptor.file()?);
        *self.allocated.lock() = None;
        result
    }

    /// Read with `O_DIRECT`. The usual descriptor must not have that flag, because the log is written through the page
    /// cache. So this opens the file a second time, through `/proc`, which works even if the file has lost its name.
    fn read_directly(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let buffered = self.descriptor.file()?;
        let path = format!("/proc/self/fd/{}", buffered.as_raw_fd());
        let file = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(path)?;

        // The range in the file and the address in memory must both be aligned.
        let range = aligned_range(offset, buffer.len());
        let range_bytes = (range.end - range.start) as usize;
        let mut memory = vec![0; range_bytes + DIRECT_ALIGN];
        let padding = memory.as_ptr().align_offset(DIRECT_ALIGN);
        let aligned = &mut memory[padding..padding + range_bytes];

        // The file may end before the widened range does, so the loop ends as soon as it has the wanted bytes.
        let wanted_start = (offset - range.start) as usize;
        let wanted_end = wanted_start + buffer.len();
        let mut done = 0;
        while done < wanted_end {
            match file.read_at(&mut aligned[done..], range.start + done as u64) {
                Ok(0) => return Err(io::ErrorKind::UnexpectedEof.into()),
                Ok(bytes) => done += bytes,
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        buffer.copy_from_slice(&aligned[wanted_start..wanted_end]);
        Ok(())
    }

    /// The substitute for a hole where the file system supports none. It frees no space, but the range reads as zeros,
    /// as [`DiskFile::punch_hole`] promises. The log recognizes a freed body by those zeros.
    fn write_zeros(&self, offset: u64, bytes: u64) -> io::Result<()> {
        let zeros = [0; 64 << 10];
        let mut done = 0;
        while done < bytes {
            let piece = (bytes - done).min(zeros.len() as u64) as usize;
            self.descriptor.file()?.write_all_at(&zeros[..piece], offset + done)?;
            done += piece as u64;
        }
        Ok(())
    }
}
