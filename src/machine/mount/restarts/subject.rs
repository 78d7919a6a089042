//! A container or service that uses the mount: how to end it, how to start it, and what to tell its owner.

use super::rules::{Action, Fault, Policy, State};
use crate::machine::console::shell_word;
use crate::machine::error::{Context, ExitResult};
use crate::machine::host::engines::{Container, Engine};
use crate::machine::host::units;
use crate::machine::host::workloads::Workload;
use serde::{Deserialize, Serialize};
use std::time::SystemTime;

/// What stays the same over a restart.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Key {
    Unit(String),
    /// With its id.
    Container(Engine, String),
    SwarmService(String),
    /// Any other container is replaced by a new container with the same directories of keelfs.
    Volumes(String),
}

pub struct Subject {
    pub key: Key,
    pub name: String,
    pub state: State,
    pub policy: Policy,
    pub may_end: bool,
    /// `None`: it has no processes.
    pub workload: Option<Workload>,
    pub container: Option<Container>,
}

/// The result of a stop or a kill.
#[derive(PartialEq, Eq)]
pub enum Ending {
    Ended,
    /// With the names of the jobs that had to end too.
    WithJobs(Vec<String>),
    Restarted,
    /// Its owner has stopped it at the same time.
    ByOwner,
}

impl Subject {
    pub fn new(key: Key, state: State, workload: Option<Workload>, container: Option<Container>) -> Subject {
        let name = match (&key, &container, &workload) {
            (Key::Unit(unit), ..) => format!("service {unit}"),
            (_, Some(container), _) => container.to_string(),
            (_, _, Some(workload)) => workload.to_string(),
            (Key::Container(_, id), ..) => format!("container {id}"),
            (Key::SwarmService(service), ..) => format!("a task of the Swarm service {service}"),
            (Key::Volumes(volumes), ..) => format!("the container that used {volumes}"),
        };
        let policy = match (&key, &container) {
            (Key::Unit(_), _) => Policy::Restart,
            (_, Some(container)) => policy_of(container),
            _ => Policy::Supervised,
        };
        let is_exempt = container.as_ref().is_some_and(|container| container.is_exempt);
        let may_end = !is_exempt && workload.as_ref().is_some_and(|workload| !workload.is_paused());
        Subject { key, name, state, policy, may_end, workload, container }
    }

    /// Stop or kill it.
    pub fn end(&self, action: Action) -> ExitResult<Ending> {
        let kill = || self.workload.iter().try_for_each(Workload::kill).context(|| "cannot send SIGKILL".into());
        match (&self.key, &self.container) {
            (Key::Unit(unit), _) if self.policy == Policy::Restart => {
                // systemd stops the units that are bound to a killed service. The kill matters more than they do.
                let units = abort_dependent_jobs(unit);
                let verb = if action == Action::Stop { "try-restart" } else { kill().map(|()| "restart")? };
                let (jobs, others) = units?;
                units::begin(verb, &Vec::from_iter(others.iter().map(String::as_str)))?;
                return Ok(Ending::WithJobs(jobs));
            }
            (Key::Unit(_), _) => kill()?,
            (_, Some(container)) if self.policy != Policy::Supervised => return self.end_container(container, action),
            _ => kill()?,
        }
        Ok(Ending::Ended)
    }

    fn end_container(&self, container: &Container, action: Action) -> ExitResult<Ending> {
        let begun = SystemTime::now();
        let own_stops =
            if action == Action::Stop { container.stop().map(|()| 1)? } else { container.kill().map(|()| 0)? };
        if container.stops_since(begun) > own_stops {
            return Ok(Ending::ByOwner);
        }
        // A named volume stays dead until its last user has ended. So its users start at the next check.
        if container.needs_others || self.policy != Policy::Restart {
            return Ok(Ending::Ended);
        }
        Ok(container.start().map_or(Ending::Ended, |()| Ending::Restarted))
    }

    pub fn start(&self) -> ExitResult {
        match &self.key {
            Key::Unit(unit) => units::begin_anew(unit),
            _ => self.container.iter().try_for_each(Container::start),
        }
    }

    /// What follows the name in a sentence.
    pub fn trouble(&self) -> &'static str {
        match self.state {
            State::Faulty(Fault::Loss(harm)) => harm.describe(),
            State::Faulty(Fault::Volume | Fault::LastingVolume) => "does not see the live mount",
            State::Faulty(Fault::DeletedVolume) => "has a volume that was deleted or replaced",
            State::Faulty(Fault::Namespace) => "has lost the network or another namespace that it shares",
            _ => "has not come back",
        }
    }

    pub fn problem(&self, action: Action) -> String {
        let is_under_way = action > Action::Report || self.state == State::Changing;
        let preface = if is_under_way { "a restart is under way. If this lasts, " } else { "" };
        format!("{} {}; {preface}{}", self.name, self.trouble(), self.advice())
    }

    fn advice(&self) -> String {
        let advice = match (&self.key, &self.container) {
            (Key::Unit(unit), _) => {
                let unit = shell_word(unit.as_ref());
                format!("run `systemctl reset-failed {unit}; systemctl restart {unit}`")
            }
            (Key::SwarmService(service), _) => format!("run `docker service update --force {service}` on a manager"),
            (Key::Container(..), Some(container)) => match self.state {
                State::Changing => format!("see `{}`", container.command_line("logs")),
                State::Faulty(_) if container.status == "paused" => {
                    format!("run `{} && {}`", container.command_line("unpause"), container.command_line("restart"))
                }
                State::Faulty(_) => format!("run `{}`", container.command_line("restart")),
                _ => format!("run `{}`, or remove it", container.command_line("start")),
            },
            (Key::Container(Engine::Docker, _), None) if self.workload.is_some() => {
                "Docker does not answer: run `systemctl start docker`".into()
            }
            _ if self.workload.is_some() => "have its supervisor replace it, as with `kubectl delete pod`".into(),
            _ => "start it again, unless it now runs on another machine".into(),
        };
        match self.state {
            State::Faulty(Fault::LastingVolume) => format!("mount the source of its volume again, and {advice}"),
            State::Faulty(Fault::DeletedVolume) => format!("restore the volume if it is missing, and {advice}"),
            _ => advice,
        }
    }
}

/// systemd would pass a restart of this unit on to them. Returns their names, and those of the units to restart.
fn abort_dependent_jobs(name: &str) -> ExitResult<(Vec<String>, Vec<String>)> {
    let (mut jobs, mut others) = (Vec::new(), Vec::new());
    for unit in units::running_with_dependents(vec![name.into()])? {
        if unit.is_unfinished_job() && !units::is_needed_by_daemon(&unit)? {
            tracing::warn!("killing the job {}, because the restart of {name} would repeat it", unit.name);
            units::abort(&unit.name)?;
            jobs.push(unit.name);
        } else {
            others.push(unit.name);
        }
    }
    Ok((jobs, others))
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
