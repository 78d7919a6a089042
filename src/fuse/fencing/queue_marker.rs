//! The *queue marker*: a small file in which a mount tells the next mount at its path what a kill would lose. It always
//! names the programs with queued changes, so that the next mount can make their calls fail.
//!
//! A marker is `/run/keelfs-UID/HASH.CLUSTER.TIME@BOOT`. `HASH` is a hash of the mount point, `CLUSTER` is the id of
//! the cluster, `TIME` is the start of the mount, and `BOOT` is the id of the boot. `/run` is usually in memory, so a
//! write takes a microsecond. If it is on a disk, a marker survives a reboot, although its programs have ended. So a
//! marker of another boot is removed.
//!
//! After a lazy unmount, a mount may still run beside its successor. So each mount holds a lock on its marker, from
//! which the successor can tell a running mount from a killed one.

use keelfs_base::proc::boot_id;
use rustix::process::geteuid;
use serde::Serialize;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

/// In the order of preference. Users other than root can write only to the second directory.
const BASE_DIRECTORIES: [&str; 2] = ["/run", "/dev/shm"];
const BOOT_MARK: char = '@';

/// `None`: the marker could not be created.
pub struct QueueMarker(Option<(File, PathBuf)>);

/// The queue marker of another process.
pub struct ForeignMarker(PathBuf);

impl QueueMarker {
    pub fn create(cluster: u128, mount_point: &Path) -> QueueMarker {
        let start = keelfs_proxy::since_boot().as_nanos();
        let name = format!("{}{cluster:032x}.{start}{BOOT_MARK}{}", prefix(mount_point), boot_id());
        let created = BASE_DIRECTORIES.iter().find_map(|base| create_in(Path::new(base), &name).ok());
        if created.is_none() {
            tracing::warn!(
                "cannot write to {}: if this mount is killed, the next one cannot tell programs of lost changes; make one \
                 of them writable",
                BASE_DIRECTORIES.join(" or ")
            );
        }
        QueueMarker(created)
    }

    /// Readers take only the first line, so one write is enough, without a truncation.
    pub fn write(&self, content: &impl Serialize) {
        let Some((file, path)) = &self.0 else { return };
        let mut line = serde_json::to_vec(content).unwrap_or_default();
        line.push(b'\n');
        if let Err(error) = file.write_all_at(&line, 0) {
            tracing::warn!("cannot write {}: {error}", path.display());
        }
    }

    pub fn remove(&self) {
        if let Some((_, path)) = &self.0 {
            let _ = std::fs::remove_file(path);
        }
    }
}

impl ForeignMarker {
    /// The markers of all mounts at this path. Markers of earlier boots are removed.
    pub fn all(mount_point: &Path) -> Vec<ForeignMarker> {
        let prefix = prefix(mount_point);
        let directories = BASE_DIRECTORIES.iter().map(|base| directory_in(Path::new(base))).filter(|path| is_own(path));
        let listings = directories.filter_map(|directory| std::fs::read_dir(directory).ok());
        let entries = listings.flat_map(|listing| listing.filter_map(Result::ok));
        let markers = entries.filter(|entry| entry.file_name().as_bytes().starts_with(prefix.as_bytes()));
        let (current, outdated): (Vec<_>, Vec<_>) =
            markers.map(|entry| ForeignMarker(entry.path())).partition(ForeignMarker::is_of_this_boot);
        for marker in outdated {
            marker.remove();
        }
        current
    }

    fn is_of_this_boot(&self) -> bool {
        self.0.to_string_lossy().rsplit_once(BOOT_MARK).is_some_and(|(_, boot)| boot == boot_id())
    }

    pub fn cluster(&self) -> Option<u128> {
        let digits = self.0.file_name()?.to_str()?.split('.').nth(1)?;
        u128::from_str_radix(digits, 16).ok()
    }

    pub fn is_locked(&self) -> bool {
        File::open(&self.0).is_ok_and(|file| file.try_lock_shared().is_err())
    }

    /// `None`: the marker is empty or removed.
    pub fn read(&self) -> Option<String> {
        let text = std::fs::read_to_string(&self.0).ok()?;
        text.lines().next().filter(|line| !line.is_empty()).map(String::from)
    }

    pub fn remove(&self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

fn prefix(mount_point: &Path) -> String {
    format!("{:016x}.", xxh3_64(mount_point.as_os_str().as_bytes()))
}

fn directory_in(base: &Path) -> PathBuf {
    base.join(format!("keelfs-{}", geteuid().as_raw()))
}

/// In `/dev/shm`, anybody may have created that name.
fn is_own(directory: &Path) -> bool {
    directory.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

fn create_in(base: &Path, name: &str) -> io::Result<(File, PathBuf)> {
    let directory = directory_in(base);
    DirBuilder::new().mode(0o700).recursive(true).create(&directory)?;
    if !is_own(&directory) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let path = directory.join(name);
    let file = File::create_new(&path)?;
    file.lock()?;
    // Allocate the first page now, so that the usual content still fits if the file system becomes full.
    file.write_all_at(b"\n", 0)?;
    Ok((file, path))
}
