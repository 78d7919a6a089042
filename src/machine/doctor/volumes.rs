//! Finds the containers, services and other processes that need a restart, because they no longer see what the
//! machine's mount shows.
//!
//! A container keeps the mount that it got at its start, even if the machine has mounted again since. So these checks
//! look at the mounts and open files of each process, in `/proc`.

use super::finding::{Check, Finding};
use crate::host::engines::Engine;
use crate::host::workloads::{self, Workload};
use crate::mount::dead_mounts::{Search, replaced_devices};
use crate::mount::probe::{self, Health};
use keelfs_base::proc;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

const NAMES_MAX: usize = 20;

pub fn check() -> Vec<Finding> {
    [on_dead_mounts(), on_replaced_mounts(), on_local_directories(), on_deleted_volumes()]
        .into_iter()
        .flatten()
        .collect()
}

fn on_dead_mounts() -> Option<Finding> {
    let mut search = Search::for_all();
    // A table of mounts can be long, and many processes have the same one.
    let mut has_dead_volume_by_table = BTreeMap::new();
    let mut users = Vec::new();
    for pid in proc::processes() {
        let cached = has_dead_volume_by_table.entry(mount_table_id(pid));
        let has_dead_volume = *cached.or_insert_with(|| search.has_dead_volume(pid));
        if has_dead_volume || search.has_dead_file(pid, workloads::files_of(pid)) {
            users.push(pid);
        }
    }
    let users = list_of(users.into_iter())?;
    Some(Check::Mounts.bad(
        format!("a mount whose process has ended is still used by {users}"),
        "restart each of them: until then, it gets \"Transport endpoint is not connected\" there",
    ))
}

/// Processes with the same mount namespace and root directory see the same table of mounts.
fn mount_table_id(pid: u32) -> [Option<PathBuf>; 2] {
    [workloads::namespace_of(pid, "mnt"), std::fs::read_link(format!("/proc/{pid}/root")).ok()]
}

fn on_replaced_mounts() -> Option<Finding> {
    let devices = replaced_devices();
    if devices.is_empty() {
        return None;
    }
    let is_user = |pid: &u32| {
        let mut uses = workloads::mounts_of(*pid).into_iter().chain(workloads::files_of(*pid));
        uses.any(|held| devices.contains(&held.device))
    };
    let users = list_of(proc::processes().filter(is_user))?;
    Some(Check::Mounts.bad(
        format!("a mount that another one has replaced is still used by {users}"),
        "restart each of them: the old mount keeps its options and its release",
    ))
}

fn on_local_directories() -> Option<Finding> {
    let mounts_of_machine = workloads::mounts_of(std::process::id());
    let mount_devices: BTreeSet<_> = mounts_of_machine.iter().map(|mount| mount.device).collect();
    let sees_directory_under = |pid: u32, device| workloads::table_of(pid).local_view(device).is_some();
    let is_user = |pid: &u32| mount_devices.iter().any(|device| sees_directory_under(*pid, *device));
    let users = list_of(Workload::all().iter().filter_map(Workload::main_process).filter(is_user))?;
    Some(Check::Mounts.bad(
        format!("the local directory under a mount is seen, in place of the mount, by {users}"),
        "restart each of them. A directory above the mount needs a recursive bind mount, with rslave",
    ))
}

/// A volume refers to an inode, so it stays deleted even if a restore has created a new directory at the same path.
fn on_deleted_volumes() -> Option<Finding> {
    let mounts_of_machine = workloads::mounts_of(std::process::id());
    let mut users = Vec::new();
    'search: for pid in Workload::all().iter().filter_map(Workload::main_process) {
        for volume in workloads::mounts_of(pid).iter().filter(|mount| !mount.mirrors(&mounts_of_machine)) {
            match probe::health(&volume.link) {
                Health::Deleted => users.push(pid),
                // Give up, because each further probe would time out too.
                Health::Silent => break 'search,
                _ => {}
            }
        }
    }
    Some(Check::Mounts.bad(
        format!("a volume that was deleted or replaced is still used by {}", list_of(users.into_iter())?),
        "restore the volume if it is missing. If this finding stays, restart each of them: they save nothing there",
    ))
}

/// The name of a container or service that has a volume in one of these mounts. A stopped container counts if it has a
/// restart policy.
pub fn container_using(points: &[PathBuf]) -> Option<String> {
    for engine in Engine::ALL {
        let Ok(Some(containers)) = engine.containers() else { continue };
        let mut active = containers.into_iter().filter(|container| container.runs() || container.has_restart_policy);
        if let Some(user) = active.find(|container| points.iter().any(|point| container.has_source_in(point))) {
            return Some(user.to_string());
        }
    }

    // The search above misses named volumes, and the containers of other engines.
    let mounts_of_machine = workloads::mounts_of(std::process::id());
    let has_volume = |pid: &u32| workloads::mounts_of(*pid).iter().any(|mount| !mount.mirrors(&mounts_of_machine));
    Workload::all().iter().filter_map(Workload::main_process).find(has_volume).and_then(name_of)
}

fn list_of(processes: impl Iterator<Item = u32>) -> Option<String> {
    let names: BTreeSet<String> = processes.filter_map(name_of).collect();
    if names.is_empty() {
        return None;
    }
    let mut list = names.iter().take(NAMES_MAX).cloned().collect::<Vec<_>>().join(", ");
    if names.len() > NAMES_MAX {
        list += &format!(", and {} more", names.len() - NAMES_MAX);
    }
    Some(list)
}

/// `None`: the process has ended.
fn name_of(pid: u32) -> Option<String> {
    match Workload::of_process(pid) {
        Some(workload) => Some(workload.to_string()),
        None => Some(format!("process {pid} ({})", workloads::program_of(pid)?)),
    }
}
