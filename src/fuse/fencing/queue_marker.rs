//! A small file in which a mount tells the next mount at its path what a kill would lose.
//!
//! The file is usually in memory, so writing it takes a microsecond. Its name ends with the id of the boot, because the
//! marker must end with the programs, also where `/run` is on a disk. A mount locks its marker: after a lazy unmount, it may
//! still run beside its successor.

use keelfs_base::proc::boot_id;
use rustix::process::geteuid;
use serde::Serialize;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

/// Users other than root can write only to the second one.
const BASE_DIRECTORIES: [&str; 2] = ["/run", "/dev/shm"];
/// Precedes the id of the boot in the name of a marker.
const BOOT_MARK: char = '@';

/// `None`: there is no base for markers.
pub struct QueueMarker(Option<(File, PathBuf)>);

/// The marker of another process.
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

    /// Only the first line counts, so one call replaces the marker.
    pub fn write(&self, marker: &impl Serialize) {
        let Some((file, path)) = &self.0 else { return };
        let mut line = serde_json::to_vec(marker).unwrap_or_default();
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
    /// The markers of all mounts at this path. Notes of earlier boots are removed.
    pub fn all(mount_point: &Path) -> Vec<ForeignMarker> {
        let prefix = prefix(mount_point);
        let directories = BASE_DIRECTORIES.iter().map(|base| directory_in(Path::new(base))).filter(|path| is_own(path));
        let entries = directories.flat_map(std::fs::read_dir).flatten().flatten();
        let markers = entries.filter(|entry| entry.file_name().as_bytes().starts_with(prefix.as_bytes()));
        let (current, outdated): (Vec<_>, Vec<_>) =
            markers.map(|entry| ForeignMarker(entry.path())).partition(ForeignMarker::is_of_this_boot);
        outdated.iter().for_each(ForeignMarker::remove);
        current
    }

    fn is_of_this_boot(&self) -> bool {
        if let Some((_, boot)) = self.0.to_string_lossy().rsplit_once(BOOT_MARK) {
            return boot == boot_id();
        }
        // Earlier releases name no boot. The time of the file depends on the clock, so a running mount counts more.
        let age = self.0.metadata().and_then(|file| file.modified()).ok().and_then(|time| time.elapsed().ok());
        self.is_locked() || age.is_none_or(|age| age <= keelfs_proxy::since_boot())
    }

    /// The cluster of its mount.
    pub fn cluster(&self) -> Option<u128> {
        let digits = self.0.file_name()?.to_str()?.split('.').nth(1)?;
        u128::from_str_radix(digits, 16).ok()
    }

    /// Whether its mount still runs.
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

/// Anybody may have made that name in a shared base.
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
    // This takes the first page, so a usual marker fits also when the base is full.
    file.write_all_at(b"\n", 0)?;
    Ok((file, path))
}
