//! The processes that would prevent an unmount, or keep the old mount afterwards. No mount gets a request.

use super::mount_table::{Device, Table};
use super::workloads;
use crate::fuse::table::MountInfo;
use crate::machine::process::children::{Daemon, Service};
use crate::{cgroup, proc};
use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

pub struct MountUser {
    pub pid: u32,
    pub name: String,
    /// One path for each hierarchy.
    pub cgroups: Vec<String>,
}

impl MountUser {
    pub fn read(pid: u32) -> Option<MountUser> {
        Some(MountUser { pid, name: workloads::program_of(pid)?, cgroups: cgroup::all_of(pid) })
    }

    /// Whether the process is in this cgroup, or below it.
    pub fn is_in(&self, cgroup: &str) -> bool {
        !cgroup.is_empty() && self.cgroups.iter().any(|path| Path::new(path).starts_with(cgroup))
    }

    /// The service of the system to which the process belongs.
    pub fn service(&self) -> Option<&str> {
        let mut units =
            self.cgroups.iter().filter_map(|path| path.split('/').skip(1).find(|step| !step.ends_with(".slice")));
        units.find(|unit| unit.ends_with(".service"))
    }
}

/// The users of these mounts of the host, without keelfs's own processes.
pub fn find(mounts: &[MountInfo]) -> Vec<MountUser> {
    let servers: Vec<u32> = Daemon::all(&Service::AnyMount).iter().map(|server| server.pid).collect();
    let is_server = |pid: u32| servers.contains(&pid) || parent_of(pid).is_some_and(|parent| servers.contains(&parent));
    let mut keeping: BTreeMap<PathBuf, bool> = BTreeMap::new();
    keeping.extend(fs::read_link("/proc/self/ns/mnt").map(|own| (own, false)));
    let mut keeps_copy = |pid: u32| {
        let process = PathBuf::from(format!("/proc/{pid}"));
        let Ok(namespace) = fs::read_link(process.join("ns/mnt")) else { return false };
        *keeping.entry(namespace).or_insert_with(|| Table::of(&process).would_keep(mounts))
    };
    let devices: Vec<Device> = mounts.iter().map(|mount| mount.device).collect();
    let has_file = |pid: u32| workloads::files_of(pid).iter().any(|file| devices.contains(&file.device));
    let others = proc::processes().filter(|pid| *pid != std::process::id() && !is_server(*pid));
    others.filter(|pid| keeps_copy(*pid) || has_file(*pid)).filter_map(MountUser::read).collect()
}

/// The helper of a mount with `notify` is a child of the mount's process.
fn parent_of(pid: u32) -> Option<u32> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    proc::field(&String::from_utf8_lossy(&status), "PPid:")?.parse().ok()
}
