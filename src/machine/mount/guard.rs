//! Makes the local directory of a mount point inaccessible, or *closes* it. Otherwise, whenever nothing is mounted
//! there, programs would write data to the local disk that is meant for the cluster.
//!
//! A closed directory has mode 0. It is also immutable, because modes do not restrict root. An extended attribute keeps
//! the former mode and marks the directory as closed by keelfs. The directory stays closed when the mount's process or
//! the machine ends. It is reopened when its node leaves the cluster, and by `keelfs umount` unless the machine will
//! mount there again.

use crate::error::{Context, ExitError, ExitResult};
use keelfs_base::text::plain;
use rustix::fs::{
    CWD, IFlags, Mode, OFlags, XattrFlags, chmod, fchmod, fgetxattr, fremovexattr, fsetxattr, fstat, ioctl_getflags,
    ioctl_setflags, lstat, open, openat,
};
use rustix::io::Errno;
use rustix::mount::{OpenTreeFlags, open_tree};
use rustix::process::geteuid;
use std::fs;
use std::os::fd::OwnedFd;
use std::path::{Path, PathBuf};

/// In octal.
const FORMER_MODE: &str = "user.keelfs.former-mode";
const NAMES_SHOWN: usize = 3;
const DIRECTORY: OFlags = OFlags::DIRECTORY.union(OFlags::NOFOLLOW).union(OFlags::CLOEXEC);

/// A handle to the local directory of a mount point. The handle still reaches that directory when a mount covers it.
#[derive(Debug)]
pub struct MountPoint {
    path: PathBuf,
    directory: OwnedFd,
}

impl MountPoint {
    /// The path must be absolute and without symlinks, and no keelfs mount may cover it.
    ///
    /// A user other than root cannot get a handle to a closed directory. So in that case the mode becomes 0700, until
    /// [`MountPoint::close`] or [`MountPoint::reopen`].
    pub fn at(path: &Path) -> ExitResult<MountPoint> {
        let opened = match open(path, DIRECTORY, Mode::empty()) {
            Err(Errno::ACCESS) if is_closed(path) => {
                chmod(path, Mode::RWXU).and_then(|()| open(path, DIRECTORY, Mode::empty()))
            }
            opened => opened,
        };
        let directory = opened.context(|| format!("cannot use the mount point {}", path.display()))?;
        Ok(MountPoint { path: path.into(), directory })
    }

    /// The local directory that the mount at this path covers. A clone of the parent directory's mount has none of the
    /// mounts below it, so nothing covers the directory there. Only root can make such a clone.
    pub fn beneath(path: &Path) -> ExitResult<MountPoint> {
        let what = || format!("cannot access the directory below the mount at {}", path.display());
        let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
            return Err(ExitError::failed(what()));
        };
        let view = open_tree(CWD, parent, OpenTreeFlags::OPEN_TREE_CLONE | OpenTreeFlags::OPEN_TREE_CLOEXEC);
        let directory = view.and_then(|view| openat(view, name, DIRECTORY, Mode::empty())).context(what)?;
        Ok(MountPoint { path: path.into(), directory })
    }

    pub fn close(&self) {
        let path = self.path.display();
        let flags = ioctl_getflags(&self.directory);
        if flags.is_ok_and(|flags| flags.contains(IFlags::IMMUTABLE)) {
            // The directory is closed already, or else the administrator has protected it.
            return;
        }

        if let Err(why) = self.save_and_clear_mode() {
            let why = plain(&why);
            tracing::warn!("while nothing is mounted at {path}, programs can write to the local disk there: {why}");
            return;
        }
        let made_immutable = flags.and_then(|flags| ioctl_setflags(&self.directory, flags | IFlags::IMMUTABLE));
        let Err(why) = made_immutable else { return };

        let message = format!(
            "while nothing is mounted at {path}, programs of root can write to the local disk there: the directory cannot be \
             made immutable ({})",
            plain(&why)
        );
        // Only root can set this flag, so for other users a warning would be useless.
        if geteuid().is_root() { tracing::warn!("{message}") } else { tracing::info!("{message}") }
    }

    fn save_and_clear_mode(&self) -> rustix::io::Result<()> {
        if self.former_mode().is_none() {
            let mode = fstat(&self.directory)?.st_mode & 0o7777;
            fsetxattr(&self.directory, FORMER_MODE, format!("{mode:o}").as_bytes(), XattrFlags::empty())?;
        }
        fchmod(&self.directory, Mode::empty())
    }

    /// Nothing changes if keelfs has not closed the directory.
    pub fn reopen(&self) -> ExitResult {
        let Some(mode) = self.former_mode() else { return Ok(()) };
        self.restore(mode)
            .context(|| format!("cannot make the directory {} usable for programs again", self.path.display()))
    }

    fn restore(&self, mode: Mode) -> rustix::io::Result<()> {
        if let Ok(flags) = ioctl_getflags(&self.directory)
            && flags.contains(IFlags::IMMUTABLE)
        {
            ioctl_setflags(&self.directory, flags - IFlags::IMMUTABLE)?;
        }
        fchmod(&self.directory, mode)?;
        fremovexattr(&self.directory, FORMER_MODE)
    }

    /// `None`: keelfs has not closed the directory.
    fn former_mode(&self) -> Option<Mode> {
        let mut value = [0; 8];
        let length = fgetxattr(&self.directory, FORMER_MODE, &mut value[..]).ok()?;
        let octal = std::str::from_utf8(&value[..length]).ok()?;
        Some(Mode::from_raw_mode(u32::from_str_radix(octal, 8).ok()?))
    }
}

/// `None`: the directory is empty, or cannot be read. Only root can read a closed directory.
pub fn hidden_by_mount(path: &Path) -> Option<String> {
    let names = fs::read_dir(path).ok()?.flatten().map(|entry| format!("{:?}", entry.file_name()));
    let mut names: Vec<_> = names.take(NAMES_SHOWN + 1).collect();
    let more = if names.len() > NAMES_SHOWN { " and more" } else { "" };
    names.truncate(NAMES_SHOWN);
    if names.is_empty() {
        return None;
    }
    let path = path.display();
    let names = names.join(", ");
    Some(format!("{path} is not empty: the mount hides {names}{more}; these files are only on this machine"))
}

/// Whether this is a closed directory with nothing mounted on it. If a mount covered the directory, the path would show
/// the mode of that mount's root.
pub(crate) fn is_closed(path: &Path) -> bool {
    lstat(path).is_ok_and(|found| found.st_mode & 0o777 == 0)
}

#[cfg(test)]
mod tests {
    use super::*;
    use rustix::thread::{CapabilitySet, capabilities};
    use std::os::unix::fs::PermissionsExt;

    #[test]
    fn a_closed_directory_is_not_writable_and_reopens_with_its_mode() {
        let tmp = tempfile::tempdir().unwrap();
        let path = tmp.path().canonicalize().unwrap().join("point");
        fs::create_dir(&path).unwrap();
        fs::set_permissions(&path, fs::Permissions::from_mode(0o2750)).unwrap();
        let mode = || fs::metadata(&path).unwrap().permissions().mode() & 0o7777;
        MountPoint::at(&path).unwrap().reopen().unwrap();
        assert_eq!(mode(), 0o2750, "it was not closed");
        for _ in 0..2 {
            MountPoint::at(&path).unwrap().close();
            assert!(is_closed(&path));
        }
        let written = fs::write(path.join("file"), "");
        MountPoint::at(&path).unwrap().reopen().unwrap();
        // In an ordinary container, root ignores the mode, and cannot set the flag.
        let own = capabilities(None).unwrap().effective;
        let is_kept_out = own.contains(CapabilitySet::LINUX_IMMUTABLE) || !own.contains(CapabilitySet::DAC_OVERRIDE);
        assert_eq!(written.err().map(|why| why.kind()), is_kept_out.then_some(std::io::ErrorKind::PermissionDenied));
        assert_eq!(mode(), 0o2750);
        fs::write(path.join("file"), "").unwrap();
    }

    #[test]
    fn hidden_files_are_named() {
        let tmp = tempfile::tempdir().unwrap();
        assert_eq!(hidden_by_mount(tmp.path()), None);
        fs::write(tmp.path().join("report"), "").unwrap();
        assert!(hidden_by_mount(tmp.path()).unwrap().contains("hides \"report\";"));
        for name in ["a", "b", "c"] {
            fs::write(tmp.path().join(name), "").unwrap();
        }
        assert!(hidden_by_mount(tmp.path()).unwrap().contains(" and more;"));
    }
}
