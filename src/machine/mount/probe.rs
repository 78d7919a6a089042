//! Asks a mount whether it works. The request is made in a separate thread, because the mount may never reply.

use crate::fuse::table::{MountEntry, mounted_at};
use crate::machine::host::mount_table::Device;
use crate::machine::process::within;
use parking_lot::Mutex;
use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags, open, statx};
use rustix::io::Errno;
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The requests that are still waiting, by path and device. While a request waits, no second request is made for that
/// path and device, and the mount counts as silent. Otherwise, during an outage, each call of [`health_on`] would leave
/// one more thread waiting.
static UNANSWERED: Mutex<BTreeSet<(PathBuf, Option<Device>)>> = Mutex::new(BTreeSet::new());

/// What a request to a mount has shown.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Health {
    Responds,
    /// The process that served the mount has ended (ENOTCONN).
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

/// Whether the path is in a mount of keelfs, and can be used. The path must have no symbolic links, because its
/// ancestors are compared with the mount points in the kernel's table.
pub fn works(path: &Path) -> bool {
    let mount = path.ancestors().find_map(mounted_at).filter(MountEntry::is_ours);
    mount.is_some_and(|mount| health_on(path, mount.device_numbers()) == Health::Responds)
}

/// Asks the mount that contains this path for the path's attributes.
pub fn health(path: &Path) -> Health {
    health_on(path, None)
}

/// Like [`health`]. If a device is given and the path leads to another one, the result is [`Health::Unreachable`].
pub fn health_on(path: &Path, device: Option<Device>) -> Health {
    let request = (path.to_owned(), device);
    let is_only_request = UNANSWERED.lock().insert(request.clone());
    if !is_only_request {
        return Health::Silent;
    }
    let links = within(RESPONSE_TIMEOUT, move || {
        let (path, _) = &request;
        let links = count_links(path, device);
        UNANSWERED.lock().remove(&request);
        links
    });
    match links {
        Some(Ok(1..)) => Health::Responds,
        // A path can still lead to a deleted file, for example if the file is the source of a bind mount. The file then
        // has no links. Once the cluster has deleted the file's inode too, the mount replies ESTALE.
        Some(Ok(0) | Err(Errno::STALE)) => Health::Deleted,
        Some(Err(Errno::NOTCONN)) => Health::Dead,
        Some(Err(Errno::IO)) => Health::Failed,
        Some(Err(Errno::TIMEDOUT)) | None => Health::Silent,
        Some(Err(_)) => Health::Unreachable,
    }
}

/// Asks the mount for the number of hard links of the file. Fails with EXDEV if the file is not on `device`.
fn count_links(path: &Path, device: Option<Device>) -> Result<u32, Errno> {
    // Both calls below use one handle, so that they reach the same file system even if something is mounted meanwhile.
    let handle = open(path, OFlags::PATH | OFlags::CLOEXEC, Mode::empty())?;
    let stat = |how, fields| statx(&handle, "", AtFlags::EMPTY_PATH | how, fields);

    // Check the device from the kernel's cache, without a request to the mount.
    let cached = stat(AtFlags::STATX_DONT_SYNC, StatxFlags::empty())?;
    if device.is_some_and(|device| device != (cached.stx_dev_major, cached.stx_dev_minor)) {
        return Err(Errno::XDEV);
    }
    // Force a request: for some time, the kernel answers an ordinary `stat` of a dead mount from its memory.
    Ok(stat(AtFlags::STATX_FORCE_SYNC, StatxFlags::BASIC_STATS)?.stx_nlink)
}
