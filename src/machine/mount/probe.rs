//! Asks a mount whether it works. The request is made in a separate thread or process, because the mount may never
//! reply.

use crate::host::mount_table::Device;
use crate::process::within;
use keelfs_fuse::table::{MountEntry, mounted_at};
use parking_lot::Mutex;
use rustix::fs::{AtFlags, Mode, OFlags, StatxFlags, open, statx};
use rustix::io::Errno;
use rustix::process::{Pid, Signal, WaitOptions, kill_process, waitpid};
use std::collections::BTreeSet;
use std::ffi::CString;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);
const POLL_INTERVAL: Duration = Duration::from_millis(5);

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

/// Like [`health_on`], for a subcommand that must end in time. Once the process of a mount has read a request, not even
/// SIGKILL ends the wait for the reply. A waiting thread would keep this process from exiting, so that cron would never
/// send its output. So a child makes the request, and stays behind if the mount hangs.
pub fn health_by_child(path: &Path, device: Option<Device>) -> Health {
    let Ok(name) = CString::new(path.as_os_str().as_bytes()) else { return Health::Unreachable };
    // SAFETY: the child only makes system calls. It allocates nothing, takes no lock, and never returns.
    match unsafe { libc::fork() } {
        0 => unsafe {
            // The reader of this process's output waits until the child has closed that pipe too.
            libc::syscall(libc::SYS_close_range, 0, u32::MAX, 0);
            let result = request_attributes(name.as_c_str(), device);
            libc::_exit(result.err().map_or(0, Errno::raw_os_error))
        },
        pid @ 1.. if let Some(child) = Pid::from_raw(pid) => health_of(result_of(child)),
        _ => health_on(path, device),
    }
}

/// The child's exit code is an error number.
fn result_of(child: Pid) -> Result<(), Errno> {
    let deadline = Instant::now() + RESPONSE_TIMEOUT;
    loop {
        if let Some((_, status)) = waitpid(Some(child), WaitOptions::NOHANG)? {
            let code = status.exit_status().ok_or(Errno::INTR)?;
            return if code == 0 { Ok(()) } else { Err(Errno::from_raw_os_error(code)) };
        }
        if Instant::now() >= deadline {
            let _ = kill_process(child, Signal::KILL);
            return Err(Errno::TIMEDOUT);
        }
        std::thread::sleep(POLL_INTERVAL);
    }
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
