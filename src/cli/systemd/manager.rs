//! Questions and orders to systemd. No call waits for a job, and `systemctl` limits the time of each request.

use crate::cli::error::{CliResult, Context, ExitError};
use std::path::Path;
use std::process::{Command, Stdio};

const NODE_UNIT: &str = "keelfs.service";
const SHUTDOWN_UNIT: &str = "keelfs-shutdown.service";

pub fn mount_unit(target: &Path) -> CliResult<String> {
    run("systemd-escape", &["--path", "--suffix=mount", "--", &target.to_string_lossy()])
}

pub fn begin_mount(target: &Path) -> CliResult {
    run("systemctl", &["start", "--no-block", "--", &mount_unit(target)?]).map(drop)
}

pub fn is_shutting_down() -> CliResult<bool> {
    Ok(run("systemctl", &["show", "--value", "--property=SystemState"])? == "stopping")
}

/// Whether another unit is stopping now. Units that stop after the caller's unit are only waiting.
pub fn is_stopping_others() -> CliResult<bool> {
    let jobs = run("systemctl", &["list-jobs", "--no-legend", "--full"])?;
    Ok(jobs.lines().any(|job| {
        let fields: Vec<_> = job.split_whitespace().collect();
        matches!(fields[..], [_, unit, "stop", "running"] if unit != SHUTDOWN_UNIT)
    }))
}

/// `None`: the node does not run.
pub fn node_process() -> CliResult<Option<u32>> {
    let pid = run("systemctl", &["show", "--value", "--property=MainPID", NODE_UNIT])?;
    Ok(pid.parse().ok().filter(|pid| *pid != 0))
}

fn run(program: &str, arguments: &[&str]) -> CliResult<String> {
    let line = format!("{program} {}", arguments.join(" "));
    let output = Command::new(program).args(arguments).stderr(Stdio::inherit()).output();
    let output = output.context(|| format!("cannot run `{line}`"))?;
    if !output.status.success() {
        return Err(ExitError::failed(format!("`{line}` has failed")));
    }
    Ok(String::from_utf8_lossy(&output.stdout).trim().into())
}
