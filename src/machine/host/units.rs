//! The state of any unit of systemd, and orders that wait for their job.

use crate::machine::error::ExitResult;
use crate::machine::process::programs::{self, ANSWER_TIMEOUT};
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

const PROPERTIES: &str =
    "--property=Id,LoadState,ActiveState,SubState,Result,ControlGroup,Before,RequiredBy,BoundBy,ConsistsOf";

#[derive(Clone, Debug)]
pub struct Unit {
    pub name: String,
    /// `active`, `activating`, `inactive`, `failed` and so on.
    pub state: String,
    /// It has exited without an error, and waits for its next start.
    pub repeats_after_success: bool,
    /// Empty if the unit has no processes.
    pub cgroup: String,
    /// The units that start after this one.
    pub later: Vec<String>,
    /// The units that systemd stops together with this one.
    pub dependents: Vec<String>,
}

impl Unit {
    pub fn runs(&self) -> bool {
        matches!(&*self.state, "active" | "activating" | "reloading")
    }

    /// `None`: the unit is not installed.
    fn parse(text: &str) -> Option<Unit> {
        let properties: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once('=')).collect();
        let value = |name: &str| properties.get(name).copied().unwrap_or_default();
        // systemctl quotes a name that contains a backslash, as a shell would.
        let unquoted = |word: &str| word.trim_matches('"').replace(r"\\", r"\");
        let list = |name: &str| value(name).split_whitespace().map(unquoted).collect::<Vec<_>>();
        (value("LoadState") == "loaded").then(|| Unit {
            name: value("Id").into(),
            state: value("ActiveState").into(),
            repeats_after_success: value("SubState") == "auto-restart" && value("Result") == "success",
            cgroup: value("ControlGroup").into(),
            later: list("Before"),
            dependents: [list("RequiredBy"), list("BoundBy"), list("ConsistsOf")].concat(),
        })
    }
}

/// Those of these units that are installed. A template has no state.
pub fn show(names: &[String]) -> ExitResult<Vec<Unit>> {
    let names: Vec<_> = names.iter().filter(|name| !name.contains("@.")).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let text = programs::run(Command::new("systemctl").args(["show", PROPERTIES, "--"]).args(names), ANSWER_TIMEOUT)?;
    Ok(text.split("\n\n").filter_map(Unit::parse).collect())
}

/// Those of these units that run, and the running units that systemd would stop together with them.
pub fn running_with_dependents(mut names: Vec<String>) -> ExitResult<Vec<Unit>> {
    let mut running: Vec<Unit> = Vec::new();
    while !names.is_empty() {
        for unit in show(&std::mem::take(&mut names))? {
            if unit.runs() && running.iter().all(|known| known.name != unit.name) {
                names.extend_from_slice(&unit.dependents);
                running.push(unit);
            }
        }
    }
    Ok(running)
}

/// Run `systemctl VERB`. All units are one transaction, so their order holds. After the limit, the jobs continue.
pub fn order(verb: &str, names: &[String], limit: Duration) -> ExitResult {
    if names.is_empty() {
        return Ok(());
    }
    programs::run(Command::new("systemctl").args([verb, "--"]).args(names), limit).map(drop)
}

/// The same, but without waiting.
pub fn begin(verb: &str, names: &[&str]) -> ExitResult {
    programs::run(Command::new("systemctl").args([verb, "--no-block", "--"]).args(names), ANSWER_TIMEOUT).map(drop)
}

/// Start a unit, even if it has reached its start limit, and do not wait.
pub fn begin_anew(name: &str) -> ExitResult {
    // This fails for a unit that systemd has unloaded, and such a unit has no failure to forget.
    let _ = order("reset-failed", &[name.into()], ANSWER_TIMEOUT);
    begin("start", &[name])
}

pub fn has_any_failed() -> bool {
    order("is-failed", &["*".into()], ANSWER_TIMEOUT).is_ok()
}

/// Whether the unit is down although the last order was to start it. Only the journal knows that: a unit also counts as
/// failed after a stop that took too long, and stays inactive if a unit that it requires has failed.
pub fn is_down_against_orders(unit: &Unit) -> ExitResult<bool> {
    let mut command = Command::new("journalctl");
    command.args(["--boot", "--quiet", "--lines=1", "--output=json", "_PID=1", &format!("UNIT={}", unit.name)]);
    command.args(["JOB_TYPE=start", "JOB_TYPE=restart", "JOB_TYPE=stop"]);
    let job: Value = serde_json::from_str(&programs::run(&mut command, ANSWER_TIMEOUT)?).unwrap_or_default();
    let is_start = job["JOB_TYPE"] == "start" || job["JOB_TYPE"] == "restart";
    Ok(is_start && (unit.state == "failed" || job["JOB_RESULT"] == "dependency"))
}
