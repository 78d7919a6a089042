//! Reads the state of any unit of systemd, and starts and stops units.
//!
//! keelfs restarts services that have lost their mount. That is right for a daemon, but would repeat the work of a job,
//! such as an import that a timer has started. systemd does not make this distinction, so [`Unit`] derives it from the
//! unit's properties.
//!
//! systemd itself uses the word "job" for a queued request to start or stop a unit. Such a request is called an *order*
//! here.

use crate::error::ExitResult;
use crate::process::programs::{self, ANSWER_TIMEOUT};
use rustix::time::{ClockId, clock_gettime};
use serde_json::Value;
use std::collections::BTreeMap;
use std::process::Command;
use std::time::Duration;

const PROPERTIES: &str = "--property=Id,LoadState,ActiveState,SubState,Result,ControlGroup,Before,RequiredBy,BoundBy,\
                          ConsistsOf,Type,Restart,RemainAfterExit,ExecStart,ExecStop,WantedBy,BindsTo,Job,\
                          TriggeredBy,Requires,Requisite,UnitFileState,NRestarts,ActiveEnterTimestampMonotonic";
/// The `MESSAGE_ID`s with which systemd logs that a run of a unit has ended.
const SUCCESS_MESSAGE: &str = "7ad2d189f7e94e70a38c781354912448";
const FAILURE_MESSAGE: &str = "d9b373ed55a64feb8242e02dbe79a49c";

#[derive(Clone, Debug)]
pub struct Unit {
    pub name: String,
    /// `active`, `activating`, `inactive`, `failed` and so on.
    pub state: String,
    /// The unit has exited without an error, and waits for its next start.
    pub repeats_after_success: bool,
    /// On a machine that works, the unit is active. It is a daemon, or a command that sets something up.
    pub stays_active: bool,
    /// Nothing shows that the unit is meant to keep running.
    pub is_job: bool,
    /// The unit counts as active, although its command has ended.
    pub has_exited: bool,
    /// Since the owner's last start, systemd has restarted the unit because of its `Restart=`.
    pub was_restarted: bool,
    /// `None` unless the unit is a service whose process runs.
    pub run_time: Option<Duration>,
    pub commands: String,
    /// Empty if the unit has no processes.
    pub cgroup: String,
    /// The units that start after this one.
    pub later: Vec<String>,
    /// The units that systemd stops together with this one.
    pub dependents: Vec<String>,
    /// The units without which this one cannot start.
    required: Vec<String>,
    /// An order for this unit is pending, such as a start that waits for other units.
    is_queued: bool,
}

impl Unit {
    pub fn runs(&self) -> bool {
        matches!(&*self.state, "active" | "activating" | "reloading")
    }

    /// The unit neither runs nor has failed, and is not about to start.
    pub fn is_stopped(&self) -> bool {
        self.state == "inactive" && !self.is_queued
    }

    pub fn is_changing(&self) -> bool {
        match &*self.state {
            "activating" => !self.repeats_after_success,
            "deactivating" => true,
            _ => self.is_queued && !self.runs(),
        }
    }

    /// A job with `RemainAfterExit=yes` whose command has ended is finished, and may be repeated. Its command has set
    /// something up, and should do so again after the restart of a required unit.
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
            // A one-shot unit that remains active and has a stop command controls a daemon that runs elsewhere, as
            // with `docker compose up --detach`.
            value("RemainAfterExit") == "yes" && !value("ExecStop").is_empty()
        } else {
            // A daemon is enabled, or is started by a target, a service or a socket. A job is started by a person or a
            // timer.
            let starters = ["WantedBy", "RequiredBy", "TriggeredBy"].map(list).concat();
            let starts_daemons =
                |unit: &String| matches!(unit.rsplit('.').next(), Some("target" | "service" | "socket"));
            value("UnitFileState").starts_with("enabled") || starters.iter().any(starts_daemons)
        };

        let now = Duration::try_from(clock_gettime(ClockId::Monotonic)).unwrap_or_default();
        let began = value("ActiveEnterTimestampMonotonic").parse().ok().map(Duration::from_micros);

        (value("LoadState") == "loaded").then(|| Unit {
            name: value("Id").into(),
            state: value("ActiveState").into(),
            repeats_after_success: value("SubState") == "auto-restart" && value("Result") == "success",
            stays_active: is_daemon || value("RemainAfterExit") == "yes",
            // A `Restart=` other than `no` shows that the command may safely run again.
            is_job: value("Restart") == "no" && !is_daemon,
            has_exited: value("SubState") == "exited",
            was_restarted: !matches!(value("NRestarts"), "" | "0"),
            run_time: began.filter(|_| value("SubState") == "running").map(|began| now.saturating_sub(began)),
            commands: text.lines().filter(|line| line.starts_with("Exec")).collect(),
            cgroup: value("ControlGroup").into(),
            required: ["Requires", "Requisite", "BindsTo"].map(list).concat(),
            is_queued: !value("Job").is_empty(),
            later: list("Before"),
            dependents: [list("RequiredBy"), list("BoundBy"), list("ConsistsOf")].concat(),
        })
    }
}

/// Skips units that are not installed, and templates such as `web@.service`, which have no state.
pub fn show(names: &[String]) -> ExitResult<Vec<Unit>> {
    let names: Vec<_> = names.iter().filter(|name| !name.contains("@.")).collect();
    if names.is_empty() {
        return Ok(Vec::new());
    }
    let text = programs::run(Command::new("systemctl").args(["show", PROPERTIES, "--"]).args(names), ANSWER_TIMEOUT)?;
    Ok(text.split("\n\n").filter_map(Unit::parse).collect())
}

pub fn running_with_dependents(names: Vec<String>) -> ExitResult<Vec<Unit>> {
    follow(names, |unit| unit.runs().then_some(&unit.dependents))
}

/// The search ends at targets and at systemd's own units, after which much of a machine starts.
pub fn with_later_units(names: Vec<String>) -> ExitResult<Vec<Unit>> {
    follow(names, |unit| {
        let is_of_boot = unit.name.ends_with(".target") || unit.name.starts_with("systemd-");
        (!is_of_boot).then_some(&unit.later)
    })
}

/// Unlike [`with_later_units`], this also searches beyond targets.
pub fn with_all_later_units(name: &str) -> ExitResult<Vec<Unit>> {
    follow(vec![name.into()], |unit| Some(&unit.later))
}

/// Whether a stop of this job would stop a daemon, or cancel its start.
pub fn is_needed_by_daemon(job: &Unit) -> ExitResult<bool> {
    let dependents =
        follow(job.dependents.clone(), |unit| (unit.runs() || unit.is_queued).then_some(&unit.dependents))?;
    Ok(dependents.iter().any(|unit| !unit.is_job))
}

pub fn failed_with_required(name: &str) -> ExitResult<Vec<Unit>> {
    let down = follow(vec![name.into()], |unit| (!unit.runs()).then_some(&unit.required))?;
    Ok(down.into_iter().filter(|unit| unit.state == "failed").collect())
}

/// Walks the graph of units from `names`, and returns each unit once. `next` gives the units to visit after a unit, or
/// `None` to leave that unit out of the result.
fn follow(mut names: Vec<String>, next: fn(&Unit) -> Option<&Vec<String>>) -> ExitResult<Vec<Unit>> {
    let mut found: Vec<Unit> = Vec::new();
    while !names.is_empty() {
        for unit in show(&std::mem::take(&mut names))? {
            let is_new = found.iter().all(|known| known.name != unit.name);
            if is_new && let Some(more) = next(&unit) {
                names.extend_from_slice(more);
                found.push(unit);
            }
        }
    }
    Ok(found)
}

/// Runs `systemctl VERB`, and waits for the result. systemd gets all units in one transaction, so it keeps to the
/// sequence that their dependencies demand. After `limit`, this fails, but systemd continues.
pub fn order(verb: &str, names: &[String], limit: Duration) -> ExitResult {
    if names.is_empty() {
        return Ok(());
    }
    programs::run(Command::new("systemctl").args([verb, "--"]).args(names), limit).map(drop)
}

/// Like [`order`], but without waiting.
pub fn begin(verb: &str, names: &[&str]) -> ExitResult {
    if names.is_empty() {
        return Ok(());
    }
    programs::run(Command::new("systemctl").args([verb, "--no-block", "--"]).args(names), ANSWER_TIMEOUT).map(drop)
}

/// systemd refuses to start a unit that has failed too often, so this first resets the failures.
pub fn begin_anew(name: &str) -> ExitResult {
    let mut to_reset: Vec<String> = failed_with_required(name)?.into_iter().map(|unit| unit.name).collect();
    to_reset.push(name.into());
    // The reset fails for a unit that systemd has unloaded, but such a unit has no failure to forget.
    let _ = order("reset-failed", &to_reset, ANSWER_TIMEOUT);
    begin("start", &[name])
}

/// Ends a job so that it counts as failed. It is killed before the stop, because after a mere stop it could look
/// completed.
pub fn abort(name: &str) -> ExitResult {
    let _ = programs::run(Command::new("systemctl").args(["kill", "--signal=KILL", "--", name]), ANSWER_TIMEOUT);
    begin("stop", &[name])
}

pub fn has_any_failed() -> bool {
    // `is-failed` is only a question. It succeeds if at least one unit has failed.
    order("is-failed", &["*".into()], ANSWER_TIMEOUT).is_ok()
}

/// Whether the unit is down although the last order was to start it.
///
/// The unit's state alone does not show that. A unit is also `failed` after a stop that took too long. And it stays
/// `inactive` if its start was given up because a required unit had failed. So this reads the last order from the
/// journal. `None`: the journal has no order, because it was rotated since, or because systemd logs only problems.
pub fn is_down_against_orders(unit: &Unit) -> ExitResult<Option<bool>> {
    let Some(last) = last_message(unit, &["JOB_TYPE=start", "JOB_TYPE=restart", "JOB_TYPE=stop"])? else {
        return Ok(None);
    };
    let is_start = last["JOB_TYPE"] == "start" || last["JOB_TYPE"] == "restart";
    Ok(Some(is_start && (unit.state == "failed" || last["JOB_RESULT"] == "dependency")))
}

/// Whether the journal shows that the last completed run has ended with an error. The unit's own `Result` is reset
/// by the next start.
pub fn has_last_failed(unit: &Unit) -> ExitResult<bool> {
    let ends = [&*format!("MESSAGE_ID={SUCCESS_MESSAGE}"), &*format!("MESSAGE_ID={FAILURE_MESSAGE}")];
    Ok(last_message(unit, &ends)?.is_some_and(|last| last["MESSAGE_ID"] == FAILURE_MESSAGE))
}

/// The last message of systemd about the unit in this boot that has one of these values of a field.
fn last_message(unit: &Unit, matches: &[&str]) -> ExitResult<Option<Value>> {
    let mut command = Command::new("journalctl");
    command.args(["--boot", "--quiet", "--lines=1", "--output=json", "_PID=1", &format!("UNIT={}", unit.name)]);
    Ok(serde_json::from_str(&programs::run(command.args(matches), ANSWER_TIMEOUT)?).ok())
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
