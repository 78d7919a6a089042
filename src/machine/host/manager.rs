//! Requests to systemd about the units of keelfs and about the whole machine. No call here waits until a service or a
//! mount has started or stopped; the module `units` has the calls that do.

use crate::error::{ExitError, ExitResult};
use crate::process::programs::{self, ANSWER_TIMEOUT};
use crate::settings::local::SERVICE;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

pub(crate) const NODE_UNIT: &str = "keelfs.service";
/// When the machine shuts down, systemd stops this unit by running `keelfs systemd shutdown`, which ends the mounts.
pub(crate) const SHUTDOWN_UNIT: &str = "keelfs-shutdown.service";
/// A reload runs all generators, and systemd allows them 90 seconds.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(120);

pub fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

pub(crate) fn has_node_unit() -> bool {
    has_systemd() && [SERVICE, "/etc/systemd/system/keelfs.service"].iter().any(|unit| Path::new(unit).exists())
}

pub fn reload() -> ExitResult {
    programs::run(Command::new("systemctl").arg("daemon-reload"), RELOAD_TIMEOUT).map(drop)
}

/// For a node that has left its cluster, whose start at the next boot would fail.
pub fn disable_node() -> ExitResult {
    if !has_node_unit() {
        return Ok(());
    }
    run("systemctl", &["--quiet", "disable", NODE_UNIT]).map(drop)
}

/// `systemctl enable` also reloads systemd, hence the longer time limit.
pub fn enable(timer: &str) -> ExitResult {
    programs::run(Command::new("systemctl").args(["--quiet", "enable", "--now", timer]), RELOAD_TIMEOUT).map(drop)
}

pub fn disable(timer: &str) -> ExitResult {
    programs::run(Command::new("systemctl").args(["--quiet", "disable", "--now", timer]), RELOAD_TIMEOUT).map(drop)
}

pub(crate) fn node_property(name: &str) -> ExitResult<String> {
    property(NODE_UNIT, name)
}

pub(crate) fn property(unit: &str, name: &str) -> ExitResult<String> {
    run("systemctl", &["show", "--value", &format!("--property={name}"), unit])
}

/// `file_state` is the unit's property `UnitFileState`.
pub(crate) fn enabling_command(unit: &str, file_state: &str) -> String {
    let enable = format!("systemctl enable --now {unit}");
    match file_state {
        "masked" => format!("systemctl unmask {unit} && {enable}"),
        "masked-runtime" => format!("systemctl unmask --runtime {unit} && {enable}"),
        _ => enable,
    }
}

pub(crate) fn mount_unit(target: &Path) -> ExitResult<String> {
    run("systemd-escape", &["--path", "--suffix=mount", "--", &target.to_string_lossy()])
}

/// The unit that waits until the mount at `point` has a majority, as a service's drop-in must name it: systemd replaces
/// `%N` with the name of that service. So each service has a unit of its own, such as
/// `keelfs-await@srv-shared@app.service`, and one service that cannot wait does not end the wait of the others.
pub(crate) fn await_unit(point: &Path) -> ExitResult<String> {
    let escaped = run("systemd-escape", &["--path", "--", &point.to_string_lossy()])?;
    Ok(format!("keelfs-await@{escaped}@%N.service"))
}

/// The unit may also be one without a service, such as `keelfs-await@srv-shared.service`. An escaped path has no `@`.
pub(crate) fn point_of_await_unit(unit: &str) -> ExitResult<PathBuf> {
    let name = unit.strip_suffix(".service").unwrap_or(unit);
    let escaped = name.split('@').nth(1).ok_or_else(|| ExitError::usage(format!("{unit} names no mount point")))?;
    run("systemd-escape", &["--path", "--unescape", "--", escaped]).map(PathBuf::from)
}

pub(crate) fn begin_mount(target: &Path) -> ExitResult {
    run("systemctl", &["start", "--no-block", "--", &mount_unit(target)?]).map(drop)
}

/// Asks the running node to start its mount again. The node uses the options that it has read at its own start.
pub(crate) fn begin_mount_of_node() -> ExitResult {
    run("systemctl", &["kill", "--kill-who=main", "--signal=USR1", "--", NODE_UNIT]).map(drop)
}

pub(crate) fn is_shutting_down() -> ExitResult<bool> {
    Ok(run("systemctl", &["show", "--value", "--property=SystemState"])? == "stopping")
}

/// [`SHUTDOWN_UNIT`] does not count: it is being stopped while its command calls this function. Units that are ordered
/// to stop after it do not count either: their jobs have the state `waiting`.
pub(crate) fn is_stopping_others() -> ExitResult<bool> {
    let jobs = run("systemctl", &["list-jobs", "--no-legend", "--full"])?;
    Ok(jobs.lines().any(|job| {
        let fields: Vec<_> = job.split_whitespace().collect();
        matches!(fields[..], [_, unit, "stop", "running"] if unit != SHUTDOWN_UNIT)
    }))
}

pub(crate) fn node_process() -> ExitResult<Option<u32>> {
    let pid = node_property("MainPID")?;
    // systemd shows 0 for a service without a process.
    Ok(pid.parse().ok().filter(|pid| *pid != 0))
}

fn run(program: &str, arguments: &[&str]) -> ExitResult<String> {
    programs::run(Command::new(program).args(arguments), ANSWER_TIMEOUT)
}
