//! Mount points: what is mounted on them, how to prepare them and how to unmount.
//!
//! Only mounts of type `fuse.keelfs` are ever unmounted.

use super::guard::{MountPoint, is_closed};
use super::probe::{Health, health};
use crate::console::{shell_word, warn};
use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::host::{fstab, mounts};
use crate::process::{forked, programs, within};
use keelfs_base::timing::MOUNT_SYNC_TIMEOUT;
pub use keelfs_fuse::Unmount;
use keelfs_fuse::table::{is_automounted, mounted_at};
use keelfs_fuse::{ForeignMarker, try_unmount};
use rustix::fs::{Access, Mode, OFlags, access, fsync, open};
use rustix::io::Errno;
use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};

const DEVICE: &str = "/dev/fuse";

/// What is mounted on exactly this path.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Found {
    Nothing,
    /// A keelfs mount, alive or dead.
    Ours,
    Foreign,
}

/// `path` must be absolute and without symlinks. It is not accessed, because a dead mount would fail with ENOTCONN.
pub fn found(path: &Path) -> Found {
    match mounted_at(path) {
        None => Found::Nothing,
        Some(mount) if mount.is_ours() => Found::Ours,
        Some(_) => Found::Foreign,
    }
}

/// The absolute path, without symlinks. A mount at the path is not accessed: it may be dead, or wait for its cluster.
pub fn absolute(path: &Path) -> ExitResult<PathBuf> {
    let what = || format!("cannot find {}", path.display());
    let path = std::path::absolute(path).context(what)?;
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return path.canonicalize().context(what);
    };
    let at = parent.canonicalize().context(what)?.join(name);
    match found(&at) {
        // The last name may be a symlink too.
        Found::Nothing => Ok(at.canonicalize().unwrap_or(at)),
        // A mount point is no symlink.
        Found::Ours | Found::Foreign => Ok(at),
    }
}

/// Makes the queued changes of a mount with `write-behind` durable. Other mounts get no request, because it would wait
/// for a majority. A dead mount has nothing left to send, and counts as synced.
pub fn sync(path: &Path) -> std::io::Result<()> {
    if !mounted_at(path).is_some_and(|entry| entry.has("write-behind")) {
        return Ok(());
    }
    let name = CString::new(path.as_os_str().as_bytes())?;
    let sync_root = move || fsync(open(name.as_c_str(), OFlags::RDONLY | OFlags::CLOEXEC, Mode::empty())?);
    // SAFETY: with a C string, `open` and `fsync` only make system calls.
    let by_child = unsafe { forked::within(MOUNT_SYNC_TIMEOUT, &sync_root) };
    match by_child.or_else(|| within(MOUNT_SYNC_TIMEOUT, sync_root)) {
        None => Err(Errno::TIMEDOUT.into()),
        Some(Err(Errno::NOTCONN)) => Ok(()),
        Some(result) => Ok(result?),
    }
}

/// Check that something can be mounted here, and remove a dead keelfs mount. Returns the directory, or `None` if it
/// belongs to an automounter.
pub fn prepare(path: &Path) -> ExitResult<Option<MountPoint>> {
    check_fuse()?;
    match found(path) {
        Found::Foreign => {
            return Err(ExitError::failed(format!(
                "{} is a mount of another file system: choose another directory",
                path.display()
            )));
        }
        Found::Ours if health(path) != Health::Dead => {
            return Err(ExitError::failed(format!(
                "{} is a keelfs mount of another process: run `keelfs umount {}` first, or choose another directory",
                path.display(),
                shell_word(path)
            )));
        }
        Found::Ours => detach(path, Unmount::Lazy)?,
        // For an automounter's directory, open(2) would wait for the very mount that is about to be made.
        Found::Nothing if is_automounted(path) => return Ok(None),
        Found::Nothing => (),
    }
    MountPoint::at(path).map(Some)
}

pub(crate) fn check_fuse() -> ExitResult {
    if !Path::new(DEVICE).exists() {
        return Err(ExitError::failed(
            "cannot mount: /dev/fuse does not exist. Load it with `modprobe fuse`; a container needs \
             `--device /dev/fuse --cap-add SYS_ADMIN`",
        ));
    }
    if rustix::process::geteuid().is_root() {
        return Ok(());
    }
    if access(DEVICE, Access::READ_OK | Access::WRITE_OK).is_err() {
        return Err(ExitError::failed(
            "cannot mount as an ordinary user: this user has no access to /dev/fuse. As root: chmod 666 /dev/fuse",
        ));
    }
    if programs::find("fusermount3").is_some() {
        Ok(())
    } else {
        Err(ExitError::failed(
            "cannot mount as an ordinary user: fusermount3 is not installed. Install the package fuse3",
        ))
    }
}

/// What becomes of the directory under a mount that has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Afterwards {
    Open,
    /// It stays closed, if it was.
    Unchanged,
}

pub fn release(path: &Path, how: Unmount, afterwards: Afterwards) -> ExitResult {
    match found(path) {
        Found::Ours if afterwards == Afterwards::Unchanged => detach(path, how),
        Found::Ours => {
            detach(path, how)?;
            reopen(path);
            Ok(())
        }
        // The mount has ended already, or was never made.
        Found::Nothing if is_closed(path) && afterwards == Afterwards::Unchanged => Ok(()),
        Found::Nothing if is_closed(path) => MountPoint::at(path)?.reopen(),
        Found::Nothing => Err(ExitError::failed(format!("{} is not mounted", path.display()))),
        Found::Foreign => Err(ExitError::failed(format!(
            "{} is a mount of another file system, not of keelfs: it is left alone",
            path.display()
        ))),
    }
}

/// Like [`release`], but the mount first sends its last changes, unless `is_lazy`. If that takes too long, nothing is
/// unmounted. If the mount has lost changes, it is unmounted, and then this fails too.
pub fn sync_and_release(dir: &Path, is_lazy: bool, afterwards: Afterwards) -> ExitResult {
    let sync_errno = if is_lazy { None } else { sync(dir).err().and_then(|error| error.raw_os_error()) };
    if sync_errno == Some(libc::ETIMEDOUT) {
        let why = "its process or the majority does not answer, so its last changes may not be durable; try again later, \
                   or risk them with --lazy. Waiting does not help if its certificate is revoked, or after `keelfs recover`";
        return Err(ExitError::new(Exit::Unavailable, format!("cannot unmount {}: {why}", dir.display())));
    }

    // A clean unmount of a running mount is the user's way to clear the errors of programs that have lost changes, so
    // it removes the queue marker. The marker of a dead or lazily unmounted mount must stay: that mount may have
    // unreported losses. A running mount shows itself by a lock on its marker. The unmount ends that lock, so the
    // markers are selected before it.
    let mut obsolete_markers = ForeignMarker::all(dir);
    obsolete_markers.retain(|marker| !is_lazy && marker.is_locked());
    release(dir, if is_lazy { Unmount::Lazy } else { Unmount::Clean }, afterwards)?;
    for marker in &obsolete_markers {
        marker.remove();
    }

    if sync_errno == Some(libc::EIO) {
        return Err(ExitError::failed(format!(
            "{} is unmounted, but had lost its last changes; its log says why",
            dir.display()
        )));
    }
    Ok(())
}

/// Whether the node or `/etc/fstab` mounts keelfs at this path when the machine boots.
pub fn is_permanent(path: &Path) -> bool {
    let is_of_fstab = fstab::lines().iter().any(|line| line.target == path && !line.has("noauto"));
    is_of_fstab || mounts::of_node().is_some_and(|point| absolute(&point).is_ok_and(|point| point == path))
}

/// The local directory at this path, even if a keelfs mount covers it.
pub(crate) fn underneath(path: &Path) -> ExitResult<MountPoint> {
    if found(path) == Found::Ours { MountPoint::beneath(path) } else { MountPoint::at(path) }
}

pub(crate) fn reopen(path: &Path) {
    if found(path) == Found::Nothing
        && path.exists()
        && let Err(why) = MountPoint::at(path).and_then(|point| point.reopen())
    {
        warn(&why.to_string());
    }
}

/// Unmounts, and leaves the directory as it is.
pub(crate) fn detach(path: &Path, how: Unmount) -> ExitResult {
    let is_unmounted = try_unmount(path, how).context(|| format!("cannot unmount {}", path.display()))?;
    if is_unmounted { Ok(()) } else { Err(busy(path)) }
}

fn busy(path: &Path) -> ExitError {
    ExitError::failed(format!(
        "cannot unmount {}: a program uses it (`fuser -vm {}` shows which). End that program, or use --lazy",
        path.display(),
        shell_word(path)
    ))
}

pub(crate) fn is_usable(mount: &Path) -> bool {
    let path = absolute(mount);
    path.is_ok_and(|path| found(&path) == Found::Ours && health(&path) == Health::Responds)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn foreign_mounts_and_plain_directories_are_left_alone() {
        assert_eq!(found(Path::new("/proc")), Found::Foreign);
        assert!(
            release(Path::new("/proc"), Unmount::Lazy, Afterwards::Open).unwrap_err().message.contains("left alone")
        );
        let tmp = tempfile::tempdir().unwrap();
        assert_eq!(found(tmp.path()), Found::Nothing);
        assert!(release(tmp.path(), Unmount::Clean, Afterwards::Open).unwrap_err().message.contains("is not mounted"));
    }

    #[test]
    fn an_absolute_path_may_end_in_a_missing_name() {
        let tmp = tempfile::tempdir().unwrap();
        let real = tmp.path().canonicalize().unwrap();
        assert_eq!(absolute(&tmp.path().join("new")).unwrap(), real.join("new"));
        assert!(absolute(&tmp.path().join("no/new")).unwrap_err().message.contains("cannot find"));
    }
}
