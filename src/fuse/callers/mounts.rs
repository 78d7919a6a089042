//! The mounts in the namespace of a caller. For a caller that the mount cannot see, the namespace of this process is
//! used.

use super::UNKNOWN_THREAD;
use crate::mount::table::{self, MountEntry};
use keelfs_base::proc;
use keelfs_fs::Ino;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use std::path::PathBuf;

/// The directory in `/proc` that shows the mounts of this caller.
fn directory_of(tid: u32) -> PathBuf {
    proc::path(tid, "").filter(|_| tid != UNKNOWN_THREAD).unwrap_or_else(|| "/proc/self".into())
}

/// The caller's mount points within the file system with this device. See [`table::mount_points_in`].
pub fn mount_points_in(tid: u32, device: Option<(u32, u32)>) -> Vec<PathBuf> {
    table::mount_points_in(device, &directory_of(tid))
}

/// Whether the caller has a mount of this inode, such as a bind mount. Sends no request to the mount with this device,
/// but blocks if the path to a mount point leads through another file system that does not answer.
pub fn has_mounted(tid: u32, device: Option<(u32, u32)>, ino: Ino) -> bool {
    let process = directory_of(tid);
    let mut mounts = table::mounts_of(&process);
    mounts.retain(|mount| mount.device_numbers() == device);
    // The path to a mount within another mount of this device would cause requests.
    let is_nested =
        |mount: &MountEntry| mounts.iter().any(|above| mount.path != above.path && mount.path.starts_with(&above.path));
    mounts.iter().filter(|mount| !is_nested(mount)).any(|mount| {
        let relative = mount.path.strip_prefix("/").unwrap_or(&mount.path);
        let path = process.join("root").join(relative);
        let found = statx(CWD, path, AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT, StatxFlags::INO);
        found.is_ok_and(|found| found.stx_ino == ino.0)
    })
}
