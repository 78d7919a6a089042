//! The flags of a mount, such as `ro` and `noexec`, which the kernel enforces, and which a remount can change.

use super::error::{MountError, refused};
use super::options::MountOptions;
use super::point::canonical;
use super::table::mounted_at;
use rustix::mount::MountFlags;
use std::path::Path;
use std::time::Duration;

/// `MS_NOSYMFOLLOW` of linux/mount.h. Linux supports it from 5.10 on.
const NO_SYMLINKS: MountFlags = MountFlags::from_bits_retain(256);

/// The options that the kernel's table shows for a keelfs mount, as the starting point for [`remount`]. All other
/// options have their defaults.
pub fn flags_of(path: &Path) -> Result<MountOptions, MountError> {
    let entry = mounted_at(&canonical(path)?).filter(|entry| entry.is_ours());
    let entry = entry.ok_or_else(|| refused(&"keelfs is not mounted there"))?;
    Ok(MountOptions {
        read_only: entry.has("ro"),
        setuid: !entry.has("nosuid"),
        devices: !entry.has("nodev"),
        execute: !entry.has("noexec"),
        follow_links: !entry.has("nosymfollow"),
        // This makes a remount refuse `sync`. The table does not show the duration, so the default stands in.
        write_behind: entry.has("write-behind").then_some(Duration::from_nanos(keelfs_fs::DELEGATION_LIFETIME_NS)),
        ..MountOptions::default()
    })
}

pub fn remount(path: &Path, options: &MountOptions) -> Result<(), MountError> {
    let path = canonical(path)?;
    if !mounted_at(&path).is_some_and(|entry| entry.is_ours()) {
        return Err(refused(&"keelfs is not mounted there"));
    }
    rustix::mount::mount_remount(&path, flags(options), c"").map_err(|errno| refused(&errno))
}

pub(super) fn flags(options: &MountOptions) -> MountFlags {
    let wanted = [
        (options.read_only, MountFlags::RDONLY),
        (!options.setuid, MountFlags::NOSUID),
        (!options.devices, MountFlags::NODEV),
        (!options.execute, MountFlags::NOEXEC),
        (!options.follow_links, NO_SYMLINKS),
    ];
    wanted.into_iter().filter(|(is_set, _)| *is_set).map(|(_, flag)| flag).collect()
}
