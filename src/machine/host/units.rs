//! The state of any unit of systemd, and orders that wait for their job.

use crate::machine::error::ExitResult;
use crate::machine::process::programs::{self, ANSWER_TIMEOUT};
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,Result,ControlGroup,Before,RequiredBy,BoundBy,\
                          ConsistsOf,Type,Restart,RemainAfterExit,ExecStart,ExecStop,WantedBy,BindsTo,Job,\
                          TriggeredBy,Requires,Requisite,UnitFileState";

#[derive(Clone, Debug)]
pub struct Unit {
    pub name: String,
    /// `active`, `activating`, `inactive`, `failed` and so on.
    pub state: String,
    /// It has exited without an error, and waits for its next start.
    pub repeats_after_success: bool,
    /// Nothing shows that its owner wants it started again, and a start could repeat its work.
    pub is_job: bool,
    /// It counts as active, although its command has ended.
    pub has_exited: bool,
    /// Those that start and stop it, as systemd shows them.
    pub commands: String,
    /// Empty if the unit has no processes.
    pub cgroup: String,
    /// The units that start after this one.
    pub later: Vec<String>,
    /// The units that systemd stops together with this one.
    pub dependents: Vec<String>,
    required: Vec<String>,
    /// An order for it waits for other units.
    is_queued: bool,
}

impl Unit {
    pub fn runs(&self) -> bool {
        matches!(&*self.state, "active" | "activating" | "reloading")
    }

    /// A unit that stays active after its command holds a state, or a daemon. That state follows what it requires.
    pub fn is_unfinished_job(&self) -> bool {
        self.is_job && !self.has_exited
    }

    /// `None`: the unit is not installed.
    fn parse(text: &str) -> Option<Unit> {
        let properties: BTreeMap<&str, &str> = text.lines().filter_map(|line| line.split_once('=')).collect();
        let value = |name: &str| properties.get(name).copied().unwrap_or_default();
        // systemctl quotes a name that contains a backslash, as a shell would.
        let unquoted = |word: &str| word.trim_matches('"').replace(r"\\", r"\");
        let list = |name: &str| value(name).split_whitespace().map(unquoted).collect::<Vec<_>>();
        let is_daemon = if value("Type") == "oneshot" {
            // Such a unit starts and stops a daemon that runs elsewhere, as with `docker compose up --detach`.
            value("RemainAfterExit") == "yes" && !value("ExecStop").is_empty()
        } else {
            // It runs whenever another unit does, not when a person or a timer asks for it.
            let owners = ["WantedBy", "RequiredBy", "TriggeredBy"].map(list).concat();
            value("UnitFileState").starts_with("enabled")
                || owners.iter().any(|owner| matches!(owner.rsplit('.').next(), Some("target" | "service" | "socket")))
        };
        (value("LoadState") == "loaded").then(|| Unit {
            name: value("Id").into(),
            state: value("ActiveState").into(),
            repeats_after_success: value("SubState") == "auto-restart" && value("Result") == "success",
            is_job: value("Restart") == "no" && !is_daemon,
            has_exited: value("SubState") == "exited",
            commands: text.lines().filter(|line| line.starts_with("Exec")).collect(),
            cgroup: value("ControlGroup").into(),
            required: ["Requires", "Requisite", "BindsTo"].map(list).concat(),
            is_queued: !value("Job").is_empty(),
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
pub fn running_with_dependents(names: Vec<String>) -> ExitResult<Vec<Unit>> {
    follow(names, |unit| unit.runs().then_some(&unit.dependents))
}

/// Whether a stop of this job would stop a daemon, or cancel its start.
pub fn is_needed_by_daemon(job: &Unit) -> ExitResult<bool> {
    let dependents =
        follow(job.dependents.clone(), |unit| (unit.runs() || unit.is_queued).then_some(&unit.dependents))?;
    Ok(dependents.iter().any(|unit| !unit.is_job))
}

/// Those that have failed, among this unit and all that its start would have to start.
pub fn failed_with_required(name: &str) -> ExitResult<Vec<Unit>> {
    let down = follow(vec![name.into()], |unit| (!unit.runs()).then_some(&unit.required))?;
    Ok(down.into_iter().filter(|unit| unit.state == "failed").collect())
}

/// These units, and all that `next` leads to. `None` leaves a unit out.
fn follow(mut names: Vec<String>, next: fn(&Unit) -> Option<&Vec<String>>) -> ExitResult<Vec<Unit>> {
    let mut found: Vec<Unit> = Vec::new();
    while !names.is_empty() {
        for unit in show(&std::mem::take(&mut names))? {
            if let Some(more) = next(&unit).filter(|_| found.iter().all(|known| known.name != unit.name)) {
                names.extend_from_slice(more);
                found.push(unit);
            }
        }
    }
    Ok(found)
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
    if names.is_empty() {
        return Ok(());
    }
    programs::run(Command::new("systemctl").args([verb, "--no-block", "--"]).args(names), ANSWER_TIMEOUT).map(drop)
}

/// Start a unit, even if it or a unit that it requires has reached its start limit, and do not wait.
pub fn begin_anew(name: &str) -> ExitResult {
    let failed = failed_with_required(name)?.into_iter().map(|unit| unit.name);
    // This fails for a unit that systemd has unloaded, and such a unit has no failure to forget.
    let _ = order("reset-failed", &Vec::from_iter(failed.chain([name.into()])), ANSWER_TIMEOUT);
    begin("start", &[name])
}

/// End a job as failed. After a mere stop, it could look completed.
pub fn abort(name: &str) -> ExitResult {
    // This fails if the job has just ended.
    let _ = programs::run(Command::new("systemctl").args(["kill", "--signal=KILL", "--", name]), ANSWER_TIMEOUT);
    begin("stop", &[name])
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_unit_is_a_job_unless_its_owner_wants_it_to_keep_running() {
        let is_job = |text: &str| Unit::parse(&format!("LoadState=loaded {text}").replace(' ', "\n")).unwrap().is_job;
        assert!(is_job("Restart=no Type=oneshot RemainAfterExit=yes WantedBy=multi-user.target"));
        assert!(is_job("Restart=no Type=simple TriggeredBy=import.timer BindsTo=srv.mount"));
        assert!(is_job("Restart=no Type=simple PartOf=db.service BindsTo=db.service"));
        assert!(!is_job("Restart=no Type=simple UnitFileState=enabled"));
        assert!(!is_job("Restart=no Type=forking WantedBy=multi-user.target"));
        assert!(!is_job("Restart=no Type=oneshot RemainAfterExit=yes ExecStop=down"));
        assert!(!is_job("Restart=on-failure Type=oneshot"));
        assert!(!is_job("Id=srv.mount"));
    }
}
