//! A small file in which a mount tells the next mount at its path what a kill would lose.
//!
//! The file is in memory, so writing it takes a microsecond, and it ends with the boot, as the programs do. A mount locks
//! its note: after a lazy unmount, it may still run beside its successor.

use serde::Serialize;
use std::fs::{DirBuilder, File};
use std::io;
use std::os::unix::ffi::OsStrExt;
use std::os::unix::fs::{DirBuilderExt, FileExt, MetadataExt};
use std::path::{Path, PathBuf};
use xxhash_rust::xxh3::xxh3_64;

/// Users other than root can write only to the second one.
const PLACES: [&str; 2] = ["/run", "/dev/shm"];

/// `None`: there is no place for notes.
pub struct QueueNote(Option<(File, PathBuf)>);

impl QueueNote {
    pub fn create(cluster: u128, mount_point: &Path) -> QueueNote {
        let point = xxh3_64(mount_point.as_os_str().as_bytes());
        let name = format!("{cluster:032x}-{point:016x}.{}", keelfs_volume::since_boot().as_nanos());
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

    /// Pass the notes of earlier mounts at the same path to `take`, and remove them.
    pub fn take_earlier(&self, mut take: impl FnMut(&[u8])) {
        let Some((_, own)) = &self.0 else { return };
        let Some(Ok(entries)) = own.parent().map(std::fs::read_dir) else { return };
        for path in entries.flatten().map(|entry| entry.path()).filter(|path| path.file_stem() == own.file_stem()) {
            let Ok(text) = read_unless_locked(&path) else { continue };
            if let Some(line) = text.lines().next().filter(|line| !line.is_empty()) {
                take(line.as_bytes());
            }
            let _ = std::fs::remove_file(path);
        }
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

fn create_in(place: &Path, name: &str) -> io::Result<(File, PathBuf)> {
    let user = rustix::process::geteuid().as_raw();
    let directory = place.join(format!("keelfs-{user}"));
    DirBuilder::new().mode(0o700).recursive(true).create(&directory)?;
    // Anybody may have made that name in a shared place.
    let found = directory.symlink_metadata()?;
    if !found.is_dir() || found.uid() != user {
        return Err(io::ErrorKind::PermissionDenied.into());
    }
    let path = directory.join(name);
    let file = File::create_new(&path)?;
    file.try_lock()?;
    // This takes the first page, so a usual note fits also when the place is full.
    file.write_all_at(b"\n", 0)?;
    Ok((file, path))
}

fn read_unless_locked(path: &Path) -> io::Result<String> {
    let file = File::open(path)?;
    file.try_lock()?;
    io::read_to_string(file)
}
