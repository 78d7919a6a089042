//! Ends and starts a subject, and has the texts that `keelfs status` shows to its owner.
//!
//! systemd restarts a service. A plain container is stopped and started through its engine. A container of Swarm or
//! Kubernetes is only killed, and its supervisor creates a successor.

use super::rules::{Action, Fault, Policy, SubjectState};
use crate::console::shell_word;
use crate::error::{Context, ExitResult};
use crate::host::engines::{Container, Engine};
use crate::host::units;
use crate::host::workloads::Workload;
use serde::{Deserialize, Serialize};
use std::time::SystemTime;

/// Identifies a subject by something that stays the same over a restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum SubjectKey {
    /// This includes a container that the unit creates at each start.
    Unit(String),
    /// A container that its engine starts again, by its id.
    Container(Engine, String),
    /// A task of Swarm, by the name of its service.
    SwarmService(String),
    /// Any other container, by the directories of keelfs that it has as volumes. Its successor is a new container with
    /// the same directories.
    Volumes(String),
}

/// A subject as one check has found it.
pub struct Subject {
    pub key: SubjectKey,
    pub name: String,
    pub state: SubjectState,
    pub policy: Policy,
    /// Whether keelfs may stop or kill the subject.
    pub may_end: bool,
    pub workload: Option<Workload>,
    /// `None`: the subject is not a container that an engine has listed.
    pub container: Option<Container>,
}

pub enum EndOutcome {
    /// The subject has ended, and was not started again.
    Ended,
    /// systemd restarts the unit. The jobs with these names had to end too, and are not repeated.
    WithJobs(Vec<String>),
    /// The container has ended, and was started again.
    Restarted,
    /// The owner has stopped the container at the same time, so it must stay down.
    ByOwner,
}

impl Subject {
    pub fn new(
        key: SubjectKey,
        state: SubjectState,
        workload: Option<Workload>,
        container: Option<Container>,
    ) -> Subject {
        let name = match (&key, &container, &workload) {
            (SubjectKey::Unit(unit), ..) => format!("service {unit}"),
            (_, Some(container), _) => container.to_string(),
            (_, _, Some(workload)) => workload.to_string(),
            (SubjectKey::Container(_, id), ..) => format!("container {id}"),
            (SubjectKey::SwarmService(service), ..) => format!("a task of the Swarm service {service}"),
            (SubjectKey::Volumes(volumes), ..) => format!("the container that used {volumes}"),
        };
        let policy = match (&key, &container) {
            // If the unit turns out to be a job that has begun, `discovery` changes this to `Policy::Never`.
            (SubjectKey::Unit(_), _) => Policy::Restart,
            (_, Some(container)) => policy_of(container),
            _ => Policy::Supervised,
        };
        let is_exempt = container.as_ref().is_some_and(|container| container.is_exempt);
        let may_end = !is_exempt && workload.as_ref().is_some_and(|workload| !workload.is_paused());
        Subject { key, name, state, policy, may_end, workload, container }
    }

    /// A unit that keelfs may not restart, and a container of another supervisor, are killed whatever the action.
    pub fn end(&self, action: Action) -> ExitResult<EndOutcome> {
        match (&self.key, &self.container) {
            (SubjectKey::Unit(unit), _) if self.policy == Policy::Restart => return self.restart_unit(unit, action),
            (SubjectKey::Unit(_), _) => self.kill_processes()?,
            (_, Some(container)) if self.policy != Policy::Supervised => return self.end_container(container, action),
            _ => self.kill_processes()?,
        }
        Ok(EndOutcome::Ended)
    }

    fn kill_processes(&self) -> ExitResult {
        let Some(workload) = &self.workload else { return Ok(()) };
        workload.kill().context(|| "cannot send SIGKILL".into())
    }

    fn restart_unit(&self, unit: &str, action: Action) -> ExitResult<EndOutcome> {
        // Find the running dependents first: after a kill, systemd stops the units that are bound to this one. The kill
        // must happen even if this step fails, so its error is returned only afterwards.
        let dependents = abort_dependent_jobs(unit);
        // `try-restart` restarts only units that run. After the kill the unit may be down, so it needs `restart`.
        let verb = if action == Action::Stop {
            "try-restart"
        } else {
            self.kill_processes()?;
            "restart"
        };
        let Dependents { aborted_jobs, to_restart } = dependents?;
        units::begin(verb, &Vec::from_iter(to_restart.iter().map(String::as_str)))?;
        Ok(EndOutcome::WithJobs(aborted_jobs))
    }

    fn end_container(&self, container: &Container, action: Action) -> ExitResult<EndOutcome> {
        let begun = SystemTime::now();
        let is_stop = action == Action::Stop;
        if is_stop {
            container.stop()?;
        } else {
            container.kill()?;
        }

        // Docker's count of stops includes our own stop, but not our kill.
        let own_stops = usize::from(is_stop);
        if container.stops_since(begun) > own_stops {
            return Ok(EndOutcome::ByOwner);
        }

        // Other containers may be ending right now, and this one may share a namespace of theirs, or a named volume,
        // which stays on the dead mount until its last user has ended. Such a container is started by the next check.
        if container.needs_others || self.policy != Policy::Restart {
            return Ok(EndOutcome::Ended);
        }
        // If the start fails, the next check tries again.
        Ok(container.start().map_or(EndOutcome::Ended, |()| EndOutcome::Restarted))
    }

    pub fn start(&self) -> ExitResult {
        match (&self.key, &self.container) {
            (SubjectKey::Unit(unit), _) => units::begin_anew(unit),
            (_, Some(container)) => container.start(),
            (_, None) => Ok(()),
        }
    }

    /// The words that follow the subject's name in a sentence.
    pub fn trouble(&self) -> &'static str {
        match self.state {
            SubjectState::Faulty(Fault::Loss(harm)) => harm.describe(),
            SubjectState::Faulty(Fault::Volume | Fault::LastingVolume) => "does not see the live mount",
            SubjectState::Faulty(Fault::DeletedVolume) => "has a volume that was deleted or replaced",
            SubjectState::Faulty(Fault::Namespace) => "has lost the network or another namespace that it shares",
            _ => "has not come back",
        }
    }

    pub fn problem(&self, action: Action) -> String {
        let is_under_way = action.starts_or_ends() || self.state == SubjectState::Changing;
        let preface = if is_under_way { "a restart is under way. If this lasts, " } else { "" };
        format!("{} {}; {preface}{}", self.name, self.trouble(), self.advice())
    }

    fn advice(&self) -> String {
        let advice = match (&self.key, &self.container) {
            (SubjectKey::Unit(unit), _) => {
                let unit = shell_word(unit.as_ref());
                format!("run `systemctl reset-failed {unit}; systemctl restart {unit}`")
            }
            (SubjectKey::SwarmService(service), _) => {
                format!("run `docker service update --force {service}` on a manager")
            }
            (SubjectKey::Container(..), Some(container)) => match self.state {
                SubjectState::Changing => format!("see `{}`", container.command_line("logs")),
                SubjectState::Faulty(_) if container.status == "paused" => {
                    format!("run `{} && {}`", container.command_line("unpause"), container.command_line("restart"))
                }
                SubjectState::Faulty(_) => format!("run `{}`", container.command_line("restart")),
                _ => format!("run `{}`, or remove it", container.command_line("start")),
            },
            (SubjectKey::Container(Engine::Docker, _), None) if self.workload.is_some() => {
                "Docker does not answer: run `systemctl start docker`".into()
            }
            _ if self.workload.is_some() => "have its supervisor replace it, as with `kubectl delete pod`".into(),
            _ => "start it again, unless it now runs on another machine".into(),
        };
        match self.state {
            SubjectState::Faulty(Fault::LastingVolume) => format!("mount the source of its volume again, and {advice}"),
            SubjectState::Faulty(Fault::DeletedVolume) => format!("restore the volume if it is missing, and {advice}"),
            _ => advice,
        }
    }
}

struct Dependents {
    aborted_jobs: Vec<String>,
    /// All others, including the restarted unit itself.
    to_restart: Vec<String>,
}

/// systemd would pass a restart on to the running jobs that depend on this unit, and so repeat their work. A job that a
/// daemon requires is restarted all the same, because its abort would stop the daemon too.
fn abort_dependent_jobs(name: &str) -> ExitResult<Dependents> {
    let mut aborted_jobs = Vec::new();
    let mut to_restart = Vec::new();
    for unit in units::running_with_dependents(vec![name.into()])? {
        if unit.is_unfinished_job() && !units::is_needed_by_daemon(&unit)? {
            tracing::warn!("killing the job {}, because the restart of {name} would repeat it", unit.name);
            units::abort(&unit.name)?;
            aborted_jobs.push(unit.name);
        } else {
            to_restart.push(unit.name);
        }
    }
    Ok(Dependents { aborted_jobs, to_restart })
}

fn policy_of(container: &Container) -> Policy {
    match container {
        Container { is_supervised: true, .. } => Policy::Supervised,
        Container { is_deleted_by_stop: true, .. } => Policy::Disposable,
        Container { has_restart_policy: false, .. } => Policy::Never,
        Container { is_exempt: true, .. } => Policy::Exempt,
        _ => Policy::Restart,
    }
}
