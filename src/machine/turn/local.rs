//! Finds the services and containers of this machine that should work, and do not. The node tells them to the machines
//! that ask for a turn.
//!
//! A program that runs may not work yet. After a bad update, a service with `Restart=always` may crash three seconds
//! after each start, and systemd calls it active most of the time. So a program counts only after it has run a while.

use super::services::Fault;
use crate::error::ExitResult;
use crate::host::engines::{Container, Engine};
use crate::host::manager::{self, NODE_UNIT};
use crate::host::mount_table::MountTable;
use crate::host::units::{self, Unit};
use crate::host::{containers, mounts};
use std::path::PathBuf;
use std::time::Duration;

/// How long a service or a container must have run. Docker too calls a start successful after this time.
const RUN_TIME_MIN: Duration = Duration::from_secs(10);
/// The same for a service that systemd has restarted after a crash.
const RUN_TIME_MIN_AFTER_CRASH: Duration = Duration::from_secs(60);
/// Keeps the node's response small.
const FAULTS_MAX: usize = 64;

/// The [labels](Fault::label) of this machine's faults.
pub(crate) fn units_down() -> ExitResult<Vec<String>> {
    if !manager::has_systemd() {
        return Ok(Vec::new());
    }
    let faults = [faults_of_units()?, faults_of_containers()?].concat();
    Ok(faults.iter().filter_map(Fault::label).take(FAULTS_MAX).collect())
}

/// Of the units that start after the mounts. The mounts of fstab count too.
fn faults_of_units() -> ExitResult<Vec<Fault>> {
    let mut providers = vec![NODE_UNIT.to_owned()];
    for line in mounts::of_fstab() {
        providers.push(manager::mount_unit(&line.target)?);
    }
    let has_any_failed = units::has_any_failed();
    let mut faults = Vec::new();
    for unit in units::with_later_units(providers)?.into_iter().filter(|unit| unit.stays_active) {
        let may_have_failed = has_any_failed && !unit.runs();
        if unit.is_changing() || (may_have_failed && has_failed(&unit)?) || has_just_crashed(&unit)? {
            faults.push(Fault::Unit(unit.name));
        } else if !unit.was_restarted && is_younger(&unit, RUN_TIME_MIN) {
            faults.push(Fault::NewUnit(unit.name));
        }
    }
    Ok(faults)
}

/// A unit that its owner has stopped is no fault. Nor is one whose failure the owner has reset.
fn has_failed(unit: &Unit) -> ExitResult<bool> {
    match units::is_down_against_orders(unit)? {
        Some(is_down) => Ok(is_down),
        None => Ok(!units::failed_with_required(&unit.name)?.is_empty()),
    }
}

/// `Restart=always` also repeats a command that ends without an error, which is no fault.
fn has_just_crashed(unit: &Unit) -> ExitResult<bool> {
    Ok(unit.was_restarted && is_younger(unit, RUN_TIME_MIN_AFTER_CRASH) && units::has_last_failed(unit)?)
}

/// The node is exempt, because its own report says whether it is ready.
fn is_younger(unit: &Unit, limit: Duration) -> bool {
    unit.name != NODE_UNIT && unit.run_time.is_some_and(|time| time < limit)
}

/// Of the containers that use a mount. Only on a machine that was prepared for them do they come back after a boot.
fn faults_of_containers() -> ExitResult<Vec<Fault>> {
    if !containers::are_chosen() {
        return Ok(Vec::new());
    }
    // The table also has the bind mounts, among them the named volumes that are in use.
    let MountTable(mounts) = MountTable::own();
    let points: Vec<PathBuf> = mounts.into_iter().filter(|mount| mount.is_ours()).map(|mount| mount.path).collect();
    let mut faults = Vec::new();
    for engine in Engine::ALL {
        for container in engine.containers()?.unwrap_or_default() {
            let uses_mount = points.iter().any(|point| container.has_source_in(point));
            if uses_mount && !container.is_job() && is_down(&container) {
                // The tasks of a Swarm service have a different name on each machine.
                faults.push(Fault::Container(container.swarm_service.unwrap_or(container.name)));
            }
        }
    }
    Ok(faults)
}

fn is_down(container: &Container) -> bool {
    match &*container.status {
        // Without a run time, the process has ended since the engine answered.
        "running" => container.lacks_health || container.run_time().is_none_or(|time| time < RUN_TIME_MIN),
        "restarting" => container.exit_code != 0,
        // Swarm keeps the failed tasks that it has replaced, but they have no restart policy.
        "exited" => container.has_error && container.has_restart_policy && !container.is_stopped_by_user,
        _ => false,
    }
}
