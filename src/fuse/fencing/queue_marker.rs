//! The *queue marker*: a small file in which a mount tells the next mount at its path what a kill would lose.
//!
//! With write-behind, a mount queues changes in its memory. If it is killed, they are lost, and it cannot tell anybody.
//! So the marker always names the programs with queued changes, and the next mount makes their calls fail.
//!
//! A marker is `/run/keelfs-UID/HASH.CLUSTER.TIME@BOOT`. `HASH` is a hash of the mount point, `CLUSTER` is the id of
//! the cluster, and `TIME` is the start of the mount. `/run` is usually in memory, so a write takes a microsecond.
//!
//! After a reboot, the programs that a marker names have all ended. But the marker survives if `/run` is on a disk. So
//! its name ends with `BOOT`, the id of the boot, and a marker of another boot is removed.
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

/// Where markers are kept, in the order of preference. Users other than root can write only to the second directory.
const BASE_DIRECTORIES: [&str; 2] = ["/run", "/dev/shm"];
/// Precedes the id of the boot in the name of a marker.
const BOOT_MARK: char = '@';

/// The marker of this mount: the locked file, and its path. `None`: it could not be created.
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

    /// Replace the content with one line of JSON. The rest of a longer, older line may remain behind it. Readers take
    /// only the first line, so one write is enough, without a truncation.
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
    /// The markers of all mounts at this path. Markers of earlier boots are removed, and not returned.
    pub fn all(mount_point: &Path) -> Vec<ForeignMarker> {
        let prefix = prefix(mount_point);
        let directories = BASE_DIRECTORIES.iter().map(|base| directory_in(Path::new(base))).filter(|path| is_own(path));
        // Directories and entries that cannot be read are skipped.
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

    /// The id of the cluster that the marker's mount uses: the part `CLUSTER` of the name.
    pub fn cluster(&self) -> Option<u128> {
        let digits = self.0.file_name()?.to_str()?.split('.').nth(1)?;
        u128::from_str_radix(digits, 16).ok()
    }

    /// Whether the marker's mount still runs, and so holds its lock.
    pub fn is_locked(&self) -> bool {
        File::open(&self.0).is_ok_and(|file| file.try_lock_shared().is_err())
    }

    /// The content, which is the first line of the file. `None`: the marker is empty or removed.
    pub fn read(&self) -> Option<String> {
        let text = std::fs::read_to_string(&self.0).ok()?;
        text.lines().next().filter(|line| !line.is_empty()).map(String::from)
    }

    pub fn remove(&self) {
        let _ = std::fs::remove_file(&self.0);
    }
}

/// How the names of all markers for this mount point begin.
fn prefix(mount_point: &Path) -> String {
    format!("{:016x}.", xxh3_64(mount_point.as_os_str().as_bytes()))
}

fn directory_in(base: &Path) -> PathBuf {
    base.join(format!("keelfs-{}", geteuid().as_raw()))
}

/// Whether this is a real directory of this user. In `/dev/shm`, anybody may have created that name.
fn is_own(directory: &Path) -> bool {
    directory.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

/// Create and lock a marker in this user's directory below `base`.
fn create_in(base: &Path, name: &str) -> io::Result<(File, PathBuf)> {
    let directory = directory_in(base);
    DirBuilder::new().mode(0o700).recursive(true).create(&directory)?;
    if !is_own(&directory) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let path = directory.join(name);
    let file = File::create_new(&path)?;
    file.lock()?;
    // An empty line means "no content". Writing it allocates the first page of the file now, so that the usual content
    // still fits if the file system becomes full.
    file.write_all_at(b"\n", 0)?;
    Ok((file, path))
}
