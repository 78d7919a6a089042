//! Finds the containers, services and other processes that need a restart, because they no longer see what the
//! machine's mount shows. They may use a dead or replaced mount, a deleted directory, or the local directory that the
//! mount hides.
//!
//! A container keeps the mount that it got at its start. For example, the process of a mount is killed, and the machine
//! mounts again. The machine's mount is then healthy, but the container still has the dead one, and fails until it is
//! restarted. So these checks look at the mounts and open files of each process, in `/proc`.
//!
//! A *workload* is a container or a service. A *volume* is a directory of the tree that is mounted into a workload. The
//! kernel gives each mount of keelfs a device number, which also appears with its volumes and its open files.
//!
//! [`container_using`] serves another check, which asks whether any workload uses this machine's mounts at all.

use super::finding::{Check, Finding};
use crate::host::engines::Engine;
use crate::host::workloads::{self, Workload};
use crate::mount::dead_mounts::{Search, replaced_devices};
use crate::mount::probe::{self, Health};
use keelfs_base::proc;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The most workloads and processes that a finding names. It only counts the others.
const NAMES_MAX: usize = 20;

pub fn check() -> Vec<Finding> {
    [on_dead_mounts(), on_replaced_mounts(), on_local_directories(), on_deleted_volumes()]
        .into_iter()
        .flatten()
        .collect()
}

/// Finds the processes that have a volume or an open file on a *dead* mount: one whose own process has ended.
fn on_dead_mounts() -> Option<Finding> {
    let mut search = Search::for_all();
    // A table of mounts can be long, and many processes have the same one. So each table is searched only once.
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

/// The mount namespace and the root directory of a process. Processes that agree in both see the same table of mounts.
fn mount_table_id(pid: u32) -> [Option<PathBuf>; 2] {
    [workloads::namespace_of(pid, "mnt"), std::fs::read_link(format!("/proc/{pid}/root")).ok()]
}

/// Finds the processes that still use a *replaced* mount: one that runs on after a lazy unmount, while a new mount has
/// taken its path.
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

/// Finds the workloads that see the local directory under a mount instead of the mount, for example because they were
/// started before the mount existed.
fn on_local_directories() -> Option<Finding> {
    let mounts_of_machine = workloads::mounts_of(std::process::id());
    let mount_devices: BTreeSet<_> = mounts_of_machine.iter().map(|mount| mount.device).collect();
    // Whether the process's table of mounts shows the local directory that the keelfs mount with this device hides.
    let sees_directory_under = |pid: u32, device| workloads::table_of(pid).local_view(device).is_some();
    let is_user = |pid: &u32| mount_devices.iter().any(|device| sees_directory_under(*pid, *device));
    let users = list_of(Workload::all().iter().filter_map(Workload::main_process).filter(is_user))?;
    Some(Check::Mounts.bad(
        format!("the local directory under a mount is seen, in place of the mount, by {users}"),
        "restart each of them. A directory above the mount needs a recursive bind mount, with rslave",
    ))
}

/// Finds the workloads whose volume was deleted from the tree. A volume refers to an inode, not to a path. So it stays
/// deleted even if a restore has created a new directory at the same path.
fn on_deleted_volumes() -> Option<Finding> {
    let mounts_of_machine = workloads::mounts_of(std::process::id());
    let mut users = Vec::new();
    'search: for pid in Workload::all().iter().filter_map(Workload::main_process) {
        // A workload may also see copies of the machine's own mounts. Those are not volumes.
        for volume in workloads::mounts_of(pid).iter().filter(|mount| !mount.mirrors(&mounts_of_machine)) {
            // `link` is a path through `/proc` by which this process reaches the workload's volume.
            match probe::health(&volume.link) {
                Health::Deleted => users.push(pid),
                // The probe has timed out, as during an outage. Give up, because each further probe would time out too.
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

/// The name of a container or service that has a volume in one of the machine's keelfs mounts, whose mount points are
/// `points`. A stopped container counts if it has a restart policy.
pub fn container_using(points: &[PathBuf]) -> Option<String> {
    // First ask the container engines that keelfs knows. Those that do not run or do not answer are skipped.
    for engine in Engine::ALL {
        let Ok(Some(containers)) = engine.containers() else { continue };
        let mut active = containers.into_iter().filter(|container| container.runs() || container.has_restart_policy);
        if let Some(user) = active.find(|container| points.iter().any(|point| container.has_source_in(point))) {
            return Some(user.to_string());
        }
    }

    // The search above knows a volume only by a source path in `points`. It misses named volumes, and the containers of
    // other engines. So also look at the keelfs mounts that each running workload sees. Such a mount is a volume,
    // unless it is only a copy of one of the machine's own mounts.
    let mounts_of_machine = workloads::mounts_of(std::process::id());
    let has_volume = |pid: &u32| workloads::mounts_of(*pid).iter().any(|mount| !mount.mirrors(&mounts_of_machine));
    Workload::all().iter().filter_map(Workload::main_process).find(has_volume).and_then(name_of)
}

/// Names the containers, services or programs of these processes. `None`: there are no such processes.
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

/// The name of a process's container or service, or else of the process. `None`: the process has ended.
fn name_of(pid: u32) -> Option<String> {
    match Workload::of_process(pid) {
        Some(workload) => Some(workload.to_string()),
        None => Some(format!("process {pid} ({})", workloads::program_of(pid)?)),
    }
}
