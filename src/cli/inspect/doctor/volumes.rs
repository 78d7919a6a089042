//! Finds the containers, services and other processes that still use a dead or replaced mount, a deleted volume, or the
//! local directory under a mount.
//!
//! A container keeps the mount that it got at its start. For example, the process of a mount is killed, and the machine
//! mounts again. The machine's mount is then healthy, but the container still has the dead one, and fails until it is
//! restarted. So these checks look at the mounts and open files of each process, in `/proc`.

use super::finding::{Check, Finding};
use crate::machine::host::engines::Engine;
use crate::machine::host::workloads::{self, Workload};
use crate::machine::mount::dead_mounts::{Search, replaced_devices};
use crate::machine::mount::probe::{self, Health};
use crate::proc;
use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;

/// The most users that a finding names. It only counts the others.
const NAMES_MAX: usize = 20;

pub fn check() -> Vec<Finding> {
    [on_dead_mounts(), on_replaced_mounts(), on_local_directories(), on_deleted_volumes()]
        .into_iter()
        .flatten()
        .collect()
}

fn on_dead_mounts() -> Option<Finding> {
    let mut search = Search::for_all();
    let mut has_dead_volume_by_view = BTreeMap::new();
    let is_user = |pid: &u32| {
        let cached = has_dead_volume_by_view.entry(view_of(*pid));
        let has_dead_volume = *cached.or_insert_with(|| search.has_dead_volume(*pid));
        has_dead_volume || search.has_dead_file(*pid, workloads::files_of(*pid))
    };
    let users = list_of(proc::processes().filter(is_user))?;
    Some(Check::Mounts.bad(
        format!("a mount whose process has ended is still used by {users}"),
        "restart each of them: until then, it gets \"Transport endpoint is not connected\" there",
    ))
}

/// The mount namespace and the root directory of a process. Processes that agree in both see the same mounts, so one
/// search of that long table serves them all.
fn view_of(pid: u32) -> [Option<PathBuf>; 2] {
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
    let devices: BTreeSet<_> = workloads::mounts_of(std::process::id()).iter().map(|mount| mount.device).collect();
    let is_user = |pid: &u32| devices.iter().any(|device| workloads::table_of(*pid).local_view(*device).is_some());
    let users = list_of(Workload::all().iter().filter_map(Workload::main_process).filter(is_user))?;
    Some(Check::Mounts.bad(
        format!("the local directory under a mount is seen, in place of the mount, by {users}"),
        "restart each of them. A directory above the mount needs a recursive bind mount, with rslave",
    ))
}

/// Finds the users of deleted volumes. A volume stays with its inode, even if a restore has given the path to another
/// inode.
fn on_deleted_volumes() -> Option<Finding> {
    let mounts_of_machine = workloads::mounts_of(std::process::id());
    let mut users = Vec::new();
    'search: for pid in Workload::all().iter().filter_map(Workload::main_process) {
        // A mount that only repeats one of the machine is no volume.
        for volume in workloads::mounts_of(pid).iter().filter(|mount| !mount.mirrors(&mounts_of_machine)) {
            match probe::health(&volume.link) {
                Health::Deleted => users.push(pid),
                // During an outage, each further volume would take as long.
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

/// A container with a volume in one of these mounts. A stopped container counts if it has a restart policy.
pub fn container_using(points: &[PathBuf]) -> Option<String> {
    let known = Engine::ALL.into_iter().filter_map(|engine| engine.containers().ok()?).flatten();
    let mut wanted = known.filter(|container| container.runs() || container.has_restart_policy);
    if let Some(user) = wanted.find(|container| points.iter().any(|point| container.has_source_in(point))) {
        return Some(user.to_string());
    }
    // Only the kernel shows the source of a named volume, and the containers of other engines.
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
