//! Finds the file systems that a process holds through its mounts, open files and mappings.
//!
//! In a container's table of mounts, a volume has the device of the keelfs mount, and its root is the volume's
//! directory in the tree.

use super::processes::{directory_of, table_of};
use crate::host::mount_table::{Device, MountTable};
use keelfs_fs::{Ino, SNAPSHOTS_NAME};
use keelfs_fuse::table::MountInfo;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceUse {
    pub device: Device,
    /// A path through `/proc` by which keelfs can reach the held file or mount.
    pub link: PathBuf,
    /// As the process sees it. `None`: a file or a directory is held.
    pub mount_point: Option<PathBuf>,
}

impl DeviceUse {
    /// Whether this mount is only a copy of one of the machine's mounts, and so not a volume. The path of a copy may
    /// have a prefix, as `/host/srv/shared` has in a container that sees all files of the machine.
    pub fn mirrors(&self, originals: &[DeviceUse]) -> bool {
        let Some(point) = &self.mount_point else { return false };
        let originals = originals.iter().filter(|original| original.device == self.device);
        let mut paths = originals.filter_map(|original| original.mount_point.as_ref()?.strip_prefix("/").ok());
        paths.any(|path| point.ends_with(path))
    }
}

/// The keelfs mounts that a process sees, dead or alive.
pub fn mounts_of(pid: u32) -> Vec<DeviceUse> {
    let process = &directory_of(pid);
    let as_use = |mount: MountInfo| {
        let link = process.join("root").join(mount.path.strip_prefix("/").ok()?);
        Some(DeviceUse { device: mount.device, link, mount_point: Some(mount.path) })
    };
    MountTable::of(process).0.into_iter().filter(MountInfo::is_ours).filter_map(as_use).collect()
}

/// The root inodes of a process's volumes on this device. A volume stays with its inode, even if a restore gives the
/// volume's path to another inode.
pub fn volume_inodes(pid: u32, device: Device) -> Vec<Ino> {
    // In `.snapshots`, the kernel has other inode numbers than the cluster.
    let is_in_snapshots = |mount: &MountInfo| mount.root.iter().any(|name| name.as_encoded_bytes() == SNAPSHOTS_NAME);
    // A `DeviceUse` lacks the mount's root.
    let MountTable(mut wanted_entries) = table_of(pid);
    wanted_entries.retain(|entry| entry.device == device && !is_in_snapshots(entry));
    let is_wanted =
        |volume: &DeviceUse| wanted_entries.iter().any(|entry| volume.mount_point.as_ref() == Some(&entry.path));

    // The `statx` below must send no request to a keelfs mount. The kernel has the inode number of a volume's root in
    // memory. But for a second volume at `/data/logs`, it would look up `logs` in the volume at `/data`. So nested
    // volumes are left out.
    let mounts = mounts_of(pid);
    let is_nested =
        |volume: &DeviceUse| mounts.iter().any(|outer| outer != volume && volume.link.starts_with(&outer.link));

    let of_machine = mounts_of(std::process::id());
    let volumes = mounts.iter().filter(|mount| is_wanted(mount) && !is_nested(mount) && !mount.mirrors(&of_machine));

    // The path of a volume leads to another device if a later mount covers the volume.
    let found = volumes.filter_map(|volume| statx(CWD, &volume.link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok());
    found.filter(|file| (file.stx_dev_major, file.stx_dev_minor) == device).map(|file| Ino(file.stx_ino)).collect()
}

/// The root, the working directory, the open files and the mappings of a process, on all file systems.
pub fn files_of(pid: u32) -> Vec<DeviceUse> {
    let process = directory_of(pid);
    let open = fs::read_dir(process.join("fd")).into_iter().flatten().flatten().map(|entry| entry.path());
    let links = [process.join("root"), process.join("cwd")].into_iter().chain(open);
    let files = links.filter_map(|link| Some((device_of(&link)?, link)));

    let maps = fs::read(process.join("maps")).unwrap_or_default();
    let maps = String::from_utf8_lossy(&maps);
    let mappings = maps.lines().filter_map(|line| mapping(pid, line));
    files.chain(mappings).map(|(device, link)| DeviceUse { device, link, mount_point: None }).collect()
}

/// The device of a mapped file, and the link to that file, from a line of `/proc/PID/maps` such as
/// `00400000-00452000 r-xp 00000000 08:02 173521 /usr/bin/program`. `None` for a mapping without a file.
///
/// The crate procfs is not used, because it would fail for all mappings if one path is not UTF-8.
fn mapping(pid: u32, line: &str) -> Option<(Device, PathBuf)> {
    let mut fields = line.split(' ');
    let (start, end) = fields.next()?.split_once('-')?;
    let (major, minor) = fields.nth(2)?.split_once(':')?;
    let device = (u32::from_str_radix(major, 16).ok()?, u32::from_str_radix(minor, 16).ok()?);

    // The names in `map_files` have no leading zeros.
    let start = start.trim_start_matches('0');
    let end = end.trim_start_matches('0');
    (device != (0, 0)).then(|| (device, format!("/proc/{pid}/map_files/{start}-{end}").into()))
}

/// The device of the file at a path. For the last part of the path, this uses only what the kernel has in memory.
pub(super) fn device_of(path: &Path) -> Option<Device> {
    let found = statx(CWD, path, AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT, StatxFlags::empty()).ok()?;
    Some((found.stx_dev_major, found.stx_dev_minor))
}

/// The kernel reuses device numbers, so the number of a former keelfs mount may mean something else by now.
pub fn is_other_file_system(pid: u32, device: Device) -> bool {
    let tables = [table_of(pid), MountTable::own()];
    tables.iter().flat_map(|table| &table.0).any(|mount| mount.device == device && !mount.is_ours())
}
