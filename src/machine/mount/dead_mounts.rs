//! Finds the processes that hold a *dead* mount: one whose process has ended, so that calls on it fail with `ENOTCONN`.
//!
//! A dead mount is hard to recognize, because it is soon unmounted lazily, to make room for the new one. The machine's
//! table of mounts then no longer lists it, and its open files show only a device number. So each mount that root makes
//! leaves a *record*: a file with its device number and its mount point. A record is never removed, because programs
//! can hold a mount long after its process has ended. The next mount that gets the same number overwrites the record.
//!
//! Only a request, such as `stat`, proves that a mount is dead. But a living mount may leave that request waiting. So
//! no request goes to an [announced](super::overlap) mount.

use super::overlap::announced_devices;
use super::probe::{self, Health};
use crate::host::mount_table::Device;
use crate::host::workloads::{self, DeviceUse};
use keelfs_base::proc;
use keelfs_fuse::table::{MountEntry, mounted_at, parse_device};
use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsStr;
use std::os::unix::ffi::OsStrExt;
use std::path::{Path, PathBuf};
use std::{fs, io};

/// Each record is named after a device, and contains the id of the boot and the mount point.
pub(crate) const RECORDS: &str = "/run/keelfs-mounts";

pub fn record(path: &Path) -> io::Result<()> {
    let Some(mount) = mounted_at(path) else { return Ok(()) };
    fs::create_dir_all(RECORDS)?;
    let text = [boot_line().as_bytes(), mount.path.as_os_str().as_bytes()].concat();
    fs::write(Path::new(RECORDS).join(&mount.device), text)
}

/// `/run` may be on a disk, so the records of earlier boots must be recognized.
fn boot_line() -> String {
    proc::boot_id() + "\n"
}

/// A recorded mount may be gone, and another file system may have its device by now.
fn records() -> BTreeMap<Device, PathBuf> {
    let boot_line = boot_line();
    let Ok(entries) = fs::read_dir(RECORDS) else { return BTreeMap::new() };
    entries.filter_map(|entry| read_record(&entry.ok()?, &boot_line)).collect()
}

/// `None` for a record of an earlier boot.
fn read_record(entry: &fs::DirEntry, boot_line: &str) -> Option<(Device, PathBuf)> {
    let text = fs::read(entry.path()).ok()?;
    let path = OsStr::from_bytes(text.strip_prefix(boot_line.as_bytes())?);
    let device = parse_device(entry.file_name().to_str()?)?;
    Some((device, path.into()))
}

pub(crate) fn recorded_at(path: &Path) -> BTreeSet<Device> {
    records().into_iter().filter(|(_, point)| point == path).map(|(device, _)| device).collect()
}

/// A *replaced* mount was unmounted lazily, and a new mount has taken its path, but its process still runs.
pub(crate) fn replaced_devices() -> BTreeSet<Device> {
    let living = announced_devices();
    let mut records = records();
    records.retain(|device, path| {
        let current = mounted_at(path).filter(MountEntry::is_ours).and_then(|mount| mount.device_numbers());
        living.contains(device) && current.is_some_and(|current| current != *device)
    });
    // A replaced mount may still be mounted at another path of the machine, as through a bind mount. Nearly every
    // process sees it there, and would be reported as its user.
    for mount in workloads::mounts_of(std::process::id()) {
        records.remove(&mount.device);
    }
    records.into_keys().collect()
}

/// One search through processes for dead mounts. It remembers the living mounts, so that each gets at most one request.
pub struct Search {
    /// The devices to look for. `None`: those of all keelfs mounts.
    only: Option<BTreeSet<Device>>,
    recorded: BTreeSet<Device>,
    /// The mounts that are announced, have answered, or have left a request waiting. A request to a dead mount fails at
    /// once.
    living: BTreeSet<Device>,
    /// The mount that this process serves. It gets no request, because a process that waits for an answer from itself
    /// could never be killed.
    own: Option<Device>,
    mounts_of_machine: Vec<DeviceUse>,
}

impl Search {
    pub fn for_all() -> Search {
        Search {
            only: None,
            recorded: records().into_keys().collect(),
            living: announced_devices(),
            own: None,
            mounts_of_machine: workloads::mounts_of(std::process::id()),
        }
    }

    pub fn for_devices(devices: BTreeSet<Device>, own: Device) -> Search {
        Search { only: Some(devices), own: Some(own), ..Search::for_all() }
    }

    pub fn holds_dead_mount(&mut self, pid: u32) -> bool {
        self.has_dead_volume(pid) || self.has_dead_file(pid, workloads::files_of(pid))
    }

    /// Such a process may have lost locks or changes. A working directory does not count, because it has neither.
    pub fn has_dead_open_file(&mut self, pid: u32) -> bool {
        let mut files = workloads::files_of(pid);
        files.retain(|file| !file.link.ends_with("cwd"));
        self.has_dead_file(pid, files)
    }

    /// Until a dead mount is unmounted, the machine's table has it too, and so has every copy of that table. Such an
    /// entry only mirrors the machine's entry, and is no volume.
    pub fn has_dead_volume(&mut self, pid: u32) -> bool {
        let mounts = workloads::mounts_of(pid);
        let own_mounts: Vec<_> = mounts.iter().filter(|mount| Some(mount.device) == self.own).collect();
        for mount in &mounts {
            // Skip living mounts early, because the comparisons below are slow with hundreds of bind mounts.
            if self.living.contains(&mount.device) {
                continue;
            }
            // `is_dead` looks up the path `mount.link`, which must not lead through `self.own`.
            let lies_strictly_below = |own: &DeviceUse| mount.link.starts_with(&own.link) && mount.link != own.link;
            let is_below_own = own_mounts.iter().any(|own| lies_strictly_below(own));
            if !is_below_own && !mount.mirrors(&self.mounts_of_machine) && self.is_dead(mount) {
                return true;
            }
        }
        false
    }

    pub fn has_dead_file(&mut self, pid: u32, mut files: Vec<DeviceUse>) -> bool {
        // Only a record shows that a file's device has belonged to a keelfs mount.
        files.retain(|file| self.recorded.contains(&file.device));
        files.iter().any(|file| self.is_dead(file) && !workloads::is_other_file_system(pid, file.device))
    }

    /// Sends a request to the mount, unless the mount is known to live.
    fn is_dead(&mut self, held: &DeviceUse) -> bool {
        let is_wanted = self.only.as_ref().is_none_or(|only| only.contains(&held.device));
        if !is_wanted || self.own == Some(held.device) || self.living.contains(&held.device) {
            return false;
        }
        let health = probe::health_on(&held.link, Some(held.device));
        if matches!(health, Health::Responds | Health::Silent) {
            self.living.insert(held.device);
        }
        health == Health::Dead
    }
}
