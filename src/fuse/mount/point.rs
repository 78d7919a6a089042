//! Finds and prepares the mount point.
//!
//! If the process of a keelfs mount was killed, every access fails with ENOTCONN. This *dead* mount is removed before a
//! new one is made. Mounts of other file systems are never removed.

use super::detach::detach;
use super::error::{MountError, refused};
use super::table::{is_automounted, mounted_at};
use std::io::{Error, ErrorKind};
use std::path::{Path, PathBuf};
use std::sync::mpsc;
use std::time::Duration;

const PROBE_TIME: Duration = Duration::from_secs(5);
/// Mounts can be stacked on one path. If more dead ones are there, the final check of [`prepare_point`] fails.
const DEAD_MOUNTS_MAX: usize = 16;

/// The path as it is in the kernel's table. A dead mount fails every access, so then only its parent is resolved.
pub fn canonical(path: &Path) -> Result<PathBuf, MountError> {
    let error = match path.canonicalize() {
        Ok(canonical) => return Ok(canonical),
        Err(error) => error,
    };
    let is_dead_mount = error.raw_os_error() == Some(libc::ENOTCONN);
    if is_dead_mount
        && let Some(parent) = path.parent()
        && let Some(name) = path.file_name()
    {
        let parent = if parent.as_os_str().is_empty() { Path::new(".") } else { parent };
        let parent = parent.canonicalize().map_err(|error| no_directory(path, &error))?;
        return Ok(parent.join(name));
    }
    Err(no_directory(path, &error))
}

fn no_directory(path: &Path, why: &dyn std::fmt::Display) -> MountError {
    MountError::NoDirectory { path: path.display().to_string(), why: why.to_string() }
}

/// Prepare the path for a mount. Dead keelfs mounts there are removed. A live keelfs mount is an error, and so is a
/// dead mount of another file system. A live mount of another file system counts as an ordinary directory.
pub fn prepare_point(path: &Path) -> Result<(), MountError> {
    remove_dead_mounts(path)?;
    // If an automounter waits there, the check would block until the mount exists, which this process is about to make.
    if is_automounted(path) { Ok(()) } else { check_is_directory(path) }
}

fn remove_dead_mounts(path: &Path) -> Result<(), MountError> {
    for _ in 0..DEAD_MOUNTS_MAX {
        let Some(entry) = mounted_at(path) else { break };
        let response = probe(path);
        if !entry.is_ours() {
            return response
                .map_err(|error| MountError::ForeignBroken { fs_type: entry.fs_type, why: error.to_string() });
        }

        // If the mount is only slow, or fails in another way, its process may be alive.
        let is_dead = response.is_err_and(|error| error.raw_os_error() == Some(libc::ENOTCONN));
        if !is_dead {
            return Err(MountError::Mounted { path: path.display().to_string() });
        }
        tracing::info!("removing a dead keelfs mount at {}", path.display());
        detach(path).map_err(|error| refused(&format!("cannot remove the dead keelfs mount there: {error}")))?;
    }
    Ok(())
}

fn check_is_directory(path: &Path) -> Result<(), MountError> {
    match path.metadata() {
        Ok(metadata) if metadata.is_dir() => Ok(()),
        Ok(_) => Err(no_directory(path, &"it is not a directory")),
        Err(error) => Err(no_directory(path, &error)),
    }
}

/// This uses a thread of its own, because a broken file system may block the thread for ever.
fn probe(path: &Path) -> Result<(), Error> {
    let path = path.to_owned();
    let (sender, receiver) = mpsc::sync_channel(1);
    std::thread::spawn(move || {
        // The receiver may have timed out.
        let _ = sender.send(path.metadata().map(drop));
    });
    receiver.recv_timeout(PROBE_TIME).unwrap_or_else(|_| Err(ErrorKind::TimedOut.into()))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::mount::table;

    #[test]
    fn mounts_of_other_file_systems_and_missing_directories_are_not_changed() {
        let before = table::mounts();
        prepare_point(Path::new("/proc")).unwrap();
        assert_eq!(table::mounts(), before);
        let missing = canonical(Path::new("/nowhere/at/all")).unwrap_err();
        assert!(missing.to_string().contains("mkdir -p /nowhere/at/all"), "{missing}");
        assert!(prepare_point(Path::new("/proc/version")).unwrap_err().to_string().contains("not a directory"));
    }
}
