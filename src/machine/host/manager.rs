//! Requests to systemd about the units of keelfs and about the whole machine. No call waits for the job of a service or
//! a mount; `units` has the calls that do.

use crate::machine::error::ExitResult;
use crate::machine::process::programs::{self, ANSWER_TIMEOUT};
use crate::machine::settings::local::SERVICE;
use std::path::Path;
use std::process::Command;
use std::time::Duration;

pub const NODE_UNIT: &str = "keelfs.service";
pub const SHUTDOWN_UNIT: &str = "keelfs-shutdown.service";
/// A reload runs all generators, and systemd allows them 90 seconds.
const RELOAD_TIMEOUT: Duration = Duration::from_secs(120);

pub fn has_systemd() -> bool {
    Path::new("/run/systemd/system").exists()
}

/// Whether systemd runs, and the service of the node is installed.
pub fn has_node_unit() -> bool {
    has_systemd() && [SERVICE, "/etc/systemd/system/keelfs.service"].iter().any(|unit| Path::new(unit).exists())
}

/// Have systemd read `/etc/fstab`, and run the generator.
pub fn reload() -> ExitResult {
    programs::run(Command::new("systemctl").arg("daemon-reload"), RELOAD_TIMEOUT).map(drop)
}

/// Disables the service of a node that has left its cluster, because its start at the next boot would fail.
pub fn disable_node() -> ExitResult {
    if !has_node_unit() {
        return Ok(());
    }
    run("systemctl", &["--quiet", "disable", NODE_UNIT]).map(drop)
}

/// Starts a timer now, and at each boot.
pub fn enable(timer: &str) -> ExitResult {
    programs::run(Command::new("systemctl").args(["--quiet", "enable", "--now", timer]), RELOAD_TIMEOUT).map(drop)
}

pub fn disable(timer: &str) -> ExitResult {
    programs::run(Command::new("systemctl").args(["--quiet", "disable", "--now", timer]), RELOAD_TIMEOUT).map(drop)
}

pub fn node_property(name: &str) -> ExitResult<String> {
    property(NODE_UNIT, name)
}

pub fn property(unit: &str, name: &str) -> ExitResult<String> {
    run("systemctl", &["show", "--value", &format!("--property={name}"), unit])
}

/// The command that starts a unit with this `UnitFileState` now, and at each boot.
pub fn enabling_command(unit: &str, file_state: &str) -> String {
    let enable = format!("systemctl enable --now {unit}");
    match file_state {
        "masked" => format!("systemctl unmask {unit} && {enable}"),
        "masked-runtime" => format!("systemctl unmask --runtime {unit} && {enable}"),
        _ => enable,
    }
}

/// The name of the unit for a mount point, such as `srv-shared.mount` for `/srv/shared`.
pub fn mount_unit(target: &Path) -> ExitResult<String> {
    run("systemd-escape", &["--path", "--suffix=mount", "--", &target.to_string_lossy()])
}

/// Has systemd mount a line of fstab, without waiting.
pub fn begin_mount(target: &Path) -> ExitResult {
    run("systemctl", &["start", "--no-block", "--", &mount_unit(target)?]).map(drop)
}

/// Asks the running node to mount again. It uses the options that it has read at its start.
pub fn begin_mount_of_node() -> ExitResult {
    run("systemctl", &["kill", "--kill-who=main", "--signal=USR1", "--", NODE_UNIT]).map(drop)
}

pub fn is_shutting_down() -> ExitResult<bool> {
    Ok(run("systemctl", &["show", "--value", "--property=SystemState"])? == "stopping")
}

/// Whether another unit is stopping now. Units that stop after the caller's unit are only waiting.
pub fn is_stopping_others() -> ExitResult<bool> {
    let jobs = run("systemctl", &["list-jobs", "--no-legend", "--full"])?;
    Ok(jobs.lines().any(|job| {
        let fields: Vec<_> = job.split_whitespace().collect();
        matches!(fields[..], [_, unit, "stop", "running"] if unit != SHUTDOWN_UNIT)
    }))
}

/// The process id of the node's service. `None`: the node does not run.
pub fn node_process() -> ExitResult<Option<u32>> {
    let pid = node_property("MainPID")?;
    Ok(pid.parse().ok().filter(|pid| *pid != 0))
}

fn run(program: &str, arguments: &[&str]) -> ExitResult<String> {
    programs::run(Command::new(program).args(arguments), ANSWER_TIMEOUT)
}
