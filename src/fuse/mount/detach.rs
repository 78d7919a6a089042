//! Unmounting. Root uses `umount2(2)`, and other users run `fusermount3`.

use super::error::{FUSERMOUNT, MountError, refused};
use super::fusermount::{message, no_fusermount};
use rustix::mount::UnmountFlags;
use std::path::Path;
use std::process::{Command, Stdio};

/// Unmount. If processes still use the mount, it is detached now, and ends when the last of them does.
pub fn unmount(path: &Path) -> Result<(), MountError> {
    if try_unmount(path, Unmount::Clean)? {
        return Ok(());
    }
    tracing::warn!("{} is in use: the mount is detached, and ends with the last process that uses it", path.display());
    detach(path)
}

pub(super) fn detach(path: &Path) -> Result<(), MountError> {
    try_unmount(path, Unmount::Lazy).map(drop)
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Unmount {
    /// Fails while a program uses the mount.
    Clean,
    /// The mount disappears now, and ends when no program uses it any more.
    Lazy,
}

/// `false`: a program uses the mount, so it stays.
pub fn try_unmount(path: &Path, how: Unmount) -> Result<bool, MountError> {
    let (flags, fusermount_flag) = match how {
        Unmount::Lazy => (UnmountFlags::DETACH, "-uz"),
        Unmount::Clean => (UnmountFlags::empty(), "-u"),
    };
    if rustix::process::geteuid().is_root() {
        return match rustix::mount::unmount(path, flags | UnmountFlags::NOFOLLOW) {
            Err(rustix::io::Errno::BUSY) => Ok(false),
            other => other.map(|()| true).map_err(|errno| refused(&errno)),
        };
    }
    match Command::new(FUSERMOUNT).args([fusermount_flag, "--"]).arg(path).stdin(Stdio::null()).output() {
        Ok(output) if output.status.success() => Ok(true),
        // The program exits with 1 after any failure, so only its message tells the cause.
        Ok(output) if message(&output.stderr).ends_with("busy") => Ok(false),
        Ok(output) => Err(refused(&message(&output.stderr))),
        Err(error) => Err(no_fusermount(&error)),
    }
}
