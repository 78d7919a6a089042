//! The [`Disk`] of a running node: a directory of the host.

use std::fs::{File, OpenOptions};
use std::io;
use std::path::Path;
use std::sync::Arc;

use keelfs_base::durable::sync_name;
use keelfs_base::telemetry::stalls::before_disk;
use parking_lot::Mutex;
use rustix::fs::{StatVfs, statvfs};

use super::descriptors::{Descriptor, Pool};
use super::real_file::RealFile;
use super::{Disk, DiskFile};

/// Methods that may wait for the disk first call [`before_disk`].
pub struct RealDisk {
    directory: Arc<Path>,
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
        // This is not expected to wait for the disk, so it does not call `before_disk`.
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

/// A file system without a limit on inodes, such as btrfs, reports a total of 0.
pub fn lacks_inodes(disk: &StatVfs) -> bool {
    disk.f_files > 0 && disk.f_favail == 0
}
