//! A small file in which a mount tells the next mount at its path what a kill would lose.
//!
//! The file is usually in memory, so writing it takes a microsecond. Its name ends with the id of the boot, because the
//! note must end with the programs, also where `/run` is on a disk. A mount locks its note: after a lazy unmount, it may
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
const PLACES: [&str; 2] = ["/run", "/dev/shm"];
/// Precedes the id of the boot in the name of a note.
const BOOT_MARK: char = '@';

/// `None`: there is no place for notes.
pub struct QueueNote(Option<(File, PathBuf)>);

/// The note of another process.
pub struct ForeignNote(PathBuf);

impl QueueNote {
    pub fn create(cluster: u128, mount_point: &Path) -> QueueNote {
        let start = keelfs_proxy::since_boot().as_nanos();
        let name = format!("{}{cluster:032x}.{start}{BOOT_MARK}{}", prefix(mount_point), boot_id());
        let created = PLACES.iter().find_map(|place| create_in(Path::new(place), &name).ok());
        if created.is_none() {
            tracing::warn!(
                "cannot write to {}: if this mount is killed, the next one cannot tell programs of lost changes; make one \
                 of them writable",
                PLACES.join(" or ")
            );
        }
        QueueNote(created)
    }

    /// Only the first line counts, so one call replaces the note.
    pub fn write(&self, note: &impl Serialize) {
        let Some((file, path)) = &self.0 else { return };
        let mut line = serde_json::to_vec(note).unwrap_or_default();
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

impl ForeignNote {
    /// The notes of all mounts at this path. Notes of earlier boots are removed.
    pub fn all(mount_point: &Path) -> Vec<ForeignNote> {
        let prefix = prefix(mount_point);
        let directories = PLACES.iter().map(|place| directory_in(Path::new(place))).filter(|path| is_own(path));
        let entries = directories.flat_map(std::fs::read_dir).flatten().flatten();
        let notes = entries.filter(|entry| entry.file_name().as_bytes().starts_with(prefix.as_bytes()));
        let (current, outdated): (Vec<_>, Vec<_>) =
            notes.map(|entry| ForeignNote(entry.path())).partition(ForeignNote::is_of_this_boot);
        outdated.iter().for_each(ForeignNote::remove);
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

    /// `None`: the note is empty or removed.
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

fn directory_in(place: &Path) -> PathBuf {
    place.join(format!("keelfs-{}", geteuid().as_raw()))
}

/// Anybody may have made that name in a shared place.
fn is_own(directory: &Path) -> bool {
    directory.symlink_metadata().is_ok_and(|found| found.is_dir() && found.uid() == geteuid().as_raw())
}

fn create_in(place: &Path, name: &str) -> io::Result<(File, PathBuf)> {
    let directory = directory_in(place);
    DirBuilder::new().mode(0o700).recursive(true).create(&directory)?;
    if !is_own(&directory) {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let path = directory.join(name);
    let file = File::create_new(&path)?;
    file.lock()?;
    // This takes the first page, so a usual note fits also when the place is full.
    file.write_all_at(b"\n", 0)?;
    Ok((file, path))
}
