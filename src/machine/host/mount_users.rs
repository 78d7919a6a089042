//! Finds the processes that use a mount. There are two kinds:
//!
//! * A process that has a file or its working directory in the mount, such as a shell. It prevents an unmount.
//! * A process whose mount namespace has its own copy of the mount, such as a container with a volume. The copy stays
//!   after the host has unmounted the original.

use super::mount_table::{Device, MountTable};
use super::workloads;
use crate::process::children::{Daemon, Service};
use keelfs_base::{cgroup, proc};
use keelfs_fuse::table::MountInfo;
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

    /// systemd shows an empty path for a unit without processes, so an empty path matches nothing.
    pub fn is_in(&self, cgroup: &str) -> bool {
        !cgroup.is_empty() && self.cgroups.iter().any(|path| Path::new(path).starts_with(cgroup))
    }

    pub fn service(&self) -> Option<&str> {
        // In a path such as `/system.slice/web.service/worker`, the unit is the first name that is not a slice.
        let mut units =
            self.cgroups.iter().filter_map(|path| path.split('/').skip(1).find(|step| !step.ends_with(".slice")));
        units.find(|unit| unit.ends_with(".service"))
    }
}

/// This process and the processes that serve mounts are left out.
pub fn find(mounts: &[MountInfo]) -> Vec<MountUser> {
    let servers: Vec<u32> = Daemon::all(&Service::AnyMount).iter().map(|server| server.pid).collect();
    // A mount with the option `notify` starts a helper.
    let is_server = |pid: u32| servers.contains(&pid) || parent_of(pid).is_some_and(|parent| servers.contains(&parent));

    // Our own namespace is the host's, and so keeps no copy.
    let mut keeps_by_namespace: BTreeMap<PathBuf, bool> = BTreeMap::new();
    if let Ok(own) = fs::read_link("/proc/self/ns/mnt") {
        keeps_by_namespace.insert(own, false);
    }
    let mut keeps_copy = |pid: u32| {
        let process = PathBuf::from(format!("/proc/{pid}"));
        let Ok(namespace) = fs::read_link(process.join("ns/mnt")) else { return false };
        *keeps_by_namespace.entry(namespace).or_insert_with(|| MountTable::of(&process).would_keep(mounts))
    };

    let devices: Vec<Device> = mounts.iter().map(|mount| mount.device).collect();
    let has_file = |pid: u32| workloads::files_of(pid).iter().any(|file| devices.contains(&file.device));

    let others = proc::processes().filter(|pid| *pid != std::process::id() && !is_server(*pid));
    let mut uses_mount = |pid: u32| keeps_copy(pid) || has_file(pid);
    let mut users = Vec::new();
    for pid in others {
        // Check again after reading. A process that has ended meanwhile has lost its cgroups, and so would not be
        // recognized as part of its service.
        if uses_mount(pid)
            && let Some(user) = MountUser::read(pid)
            && uses_mount(pid)
        {
            users.push(user);
        }
    }
    users
}

fn parent_of(pid: u32) -> Option<u32> {
    let status = fs::read(format!("/proc/{pid}/status")).ok()?;
    proc::field(&String::from_utf8_lossy(&status), "PPid:")?.parse().ok()
}
