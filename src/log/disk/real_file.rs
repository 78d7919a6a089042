//! An open file of the log, in a directory of the host.
//!
//! File systems differ in what they support, so three operations have a substitute. Without `fallocate`, only the
//! length is set. Without holes, zeros are written. Without direct reads, the range is dropped from the page cache, and
//! read normally.
//!
//! The methods that only ask for a file's metadata do not call [`before_disk`].

use std::fs::{File, OpenOptions};
use std::io::{self, IoSlice};
use std::num::NonZeroU64;
use std::ops::Range;
use std::os::fd::AsRawFd;
use std::os::unix::fs::{FileExt, MetadataExt, OpenOptionsExt};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use keelfs_base::telemetry::stalls::before_disk;
use parking_lot::Mutex;
use rustix::fs::{FallocateFlags, fallocate, fdatasync};

use super::DiskFile;
use super::descriptors::Descriptor;

/// `IOV_MAX`.
const SLICES_MAX: usize = 1024;
/// Alignment of offsets, lengths and addresses of direct reads. It suffices for all disks.
const DIRECT_ALIGN: usize = 4096;
/// The largest size of a page in the page cache, which some ARM kernels use.
const PAGE_BYTES_MAX: u64 = 64 << 10;
/// ZFS counts the new blocks of a file some seconds late. This long after a change, the count is taken as final.
const SETTLED_AFTER: Duration = Duration::from_secs(60);

pub(super) struct RealFile {
    pub(super) directory: Arc<Path>,
    pub(super) descriptor: Descriptor,
    /// The cached result of [`DiskFile::allocated`]. Each `df` on a mount asks for it for all segments, so it is kept
    /// until the file changes.
    pub(super) allocated: Mutex<Option<u64>>,
}

impl DiskFile for RealFile {
    fn preallocate(&self, bytes: u64) -> io::Result<()> {
        before_disk();
        self.change_blocks(|file| match fallocate(file, FallocateFlags::empty(), 0, bytes) {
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
            // EIO is the disk's own answer. Any other error may mean that the file system has no direct reads.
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
        let bytes = metadata.blocks() * 512;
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

fn aligned_range(offset: u64, length: usize) -> Range<u64> {
    let align = DIRECT_ALIGN as u64;
    offset - offset % align..(offset + length as u64).next_multiple_of(align)
}

impl RealFile {
    fn change_blocks<T>(&self, call: impl FnOnce(&File) -> io::Result<T>) -> io::Result<T> {
        let result = call(&*self.descriptor.file()?);
        *self.allocated.lock() = None;
        result
    }

    /// The usual descriptor must not have `O_DIRECT`, because the log is written through the page cache. So this opens
    /// the file a second time, through `/proc`, which works even if the file has lost its name.
    fn read_directly(&self, offset: u64, buffer: &mut [u8]) -> io::Result<()> {
        let buffered = self.descriptor.file()?;
        let path = format!("/proc/self/fd/{}", buffered.as_raw_fd());
        let file = OpenOptions::new().read(true).custom_flags(libc::O_DIRECT).open(path)?;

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

    /// This substitute for a hole frees no space, but the log recognizes a freed body by its zeros.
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
