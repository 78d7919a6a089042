//! Reads which mounts a caller sees in its mount namespace. `device` is the major and minor number of this keelfs mount
//! (`None`: unknown).

use super::UNKNOWN_THREAD;
use crate::mount::table::{self, MountEntry};
use keelfs_base::proc;
use keelfs_fs::Ino;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use std::ffi::OsString;
use std::path::PathBuf;

/// A place in this keelfs mount at which another file system is mounted, or may be.
pub enum MountPoint {
    /// The path from the top directory of the keelfs mount, such as `/a/b`.
    Path(PathBuf),
    /// Only the last name, such as `b`. After `chroot`, the kernel may not show which directory contains a mount point.
    NameOnly(OsString),
}

/// If `/proc` cannot show the caller, the mount's own process stands in for it.
fn directory_of(tid: u32) -> PathBuf {
    match proc::path(tid, "") {
        Some(directory) if tid != UNKNOWN_THREAD => directory,
        _ => "/proc/self".into(),
    }
}

pub fn mount_points_in(tid: u32, device: Option<(u32, u32)>) -> Vec<MountPoint> {
    // The table gives a mount point of which only the name is known as a relative path.
    let classify = |path: PathBuf| {
        if path.is_absolute() { MountPoint::Path(path) } else { MountPoint::NameOnly(path.into_os_string()) }
    };
    table::mount_points_in(device, &directory_of(tid)).into_iter().map(classify).collect()
}

/// Whether this inode is the root of one of the caller's mounts of this device, such as a bind mount.
///
/// This causes no request to the keelfs mount, so it works while the cluster does not answer. But it blocks if the path
/// to a mount point leads through another file system that does not answer.
pub fn has_mounted(tid: u32, device: Option<(u32, u32)>, ino: Ino) -> bool {
    let process = directory_of(tid);
    let mut mounts = table::mounts_of(&process);
    mounts.retain(|mount| mount.device_numbers() == device);

    // Skip a mount that lies within another mount of this device: the path to it would cause lookup requests.
    let is_nested =
        |mount: &MountEntry| mounts.iter().any(|above| mount.path != above.path && mount.path.starts_with(&above.path));
    mounts.iter().filter(|mount| !is_nested(mount)).any(|mount| {
        // With `STATX_DONT_SYNC`, the kernel sends no request.
        let relative = mount.path.strip_prefix("/").unwrap_or(&mount.path);
        let path = process.join("root").join(relative);
        let found = statx(CWD, path, AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT, StatxFlags::INO);
        found.is_ok_and(|found| found.stx_ino == ino.0)
    })
}
