//! Asks a mount whether it works. The request is made in a separate thread or process, because the mount may never
//! reply.

use crate::host::mount_table::Device;
use crate::process::{forked, within};
use keelfs_fuse::table::{MountEntry, mounted_at};
use parking_lot::Mutex;
use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags, open, statx};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// While a request waits, no second one is made for that path and device. Otherwise, during an outage, each call of
/// [`health_on`] would leave one more thread waiting.
static UNANSWERED: Mutex<BTreeSet<(PathBuf, Option<Device>)>> = Mutex::new(BTreeSet::new());

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Responds,
    Dead,
    /// It did not respond in time: its process is paused, or the cluster has no majority.
    Silent,
    /// The mount has lost changes that write-behind had queued (EIO).
    Failed,
    /// The mount responds, but the directory or file at the path has been deleted from the tree.
    Deleted,
    /// The path does not lead this user to the mount.
    Unreachable,
}

/// The path must have no symbolic links, because its ancestors are compared with the mount points in the kernel's
/// table.
pub(crate) fn works(path: &Path) -> bool {
    let mount = path.ancestors().find_map(mounted_at).filter(MountEntry::is_ours);
    mount.is_some_and(|mount| health_on(path, mount.device_numbers()) == Health::Responds)
}

pub fn health(path: &Path) -> Health {
    health_on(path, None)
}

/// If the path leads to another device than the given one, the result is [`Health::Unreachable`].
pub(crate) fn health_on(path: &Path, device: Option<Device>) -> Health {
    let request = (path.to_owned(), device);
    let is_only_request = UNANSWERED.lock().insert(request.clone());
    if !is_only_request {
        return Health::Silent;
    }
    let result = within(RESPONSE_TIMEOUT, move || {
        let (path, _) = &request;
        let result = request_attributes(path, device);
        UNANSWERED.lock().remove(&request);
        result
    });
    result.map_or(Health::Silent, health_of)
}

/// Like [`health_on`], for a subcommand that must end in time, so that cron sends its output.
pub fn health_by_child(path: &Path, device: Option<Device>) -> Health {
    let Ok(name) = CString::new(path.as_os_str().as_bytes()) else { return Health::Unreachable };
    // SAFETY: with a C string, `request_attributes` only makes system calls.
    let result = unsafe { forked::within(RESPONSE_TIMEOUT, || request_attributes(name.as_c_str(), device)) };
    result.map_or_else(|| health_on(path, device), health_of)
}

fn health_of(result: Result<(), Errno>) -> Health {
    match result {
        Ok(()) => Health::Responds,
        Err(Errno::STALE) => Health::Deleted,
        Err(Errno::NOTCONN) => Health::Dead,
        Err(Errno::IO) => Health::Failed,
        Err(Errno::TIMEDOUT) => Health::Silent,
        Err(_) => Health::Unreachable,
    }
}

fn request_attributes(path: impl rustix::path::Arg, device: Option<Device>) -> Result<(), Errno> {
    // Both calls below use one handle, so that they reach the same file system even if something is mounted meanwhile.
    let handle = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let stat = |how, fields| statx(&handle, "", AtFlags::EMPTY_PATH | how, fields);

    let cached = stat(AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    if device.is_some_and(|device| device != (cached.stx_dev_major, cached.stx_dev_minor)) {
        return Err(Errno::XDEV);
    }
    // Force a request: for some time, the kernel answers an ordinary `stat` of a dead mount from its memory.
    let links = stat(AtFlags::STATX_FORCE_SYNC, StatxFlags::BASIC_STATS)?.stx_nlink;
    // A path can still lead to a deleted file, for example if the file is the source of a bind mount. Once the cluster
    // has deleted the file's inode too, the mount itself replies ESTALE.
    if links == 0 { Err(Errno::STALE) } else { Ok(()) }
}
