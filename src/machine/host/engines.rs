//! Docker and Podman, through their command lines. Only the engine can start a container, and stop it for good.

use super::{manager, units};
use crate::machine::error::{Context, ExitResult};
use crate::machine::process::programs::{self, ANSWER_TIMEOUT};
use serde_json::Value;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::Duration;

const DOCKER_UNITS: [&str; 2] = ["docker.service", "snap.docker.dockerd.service"];
/// The settings of root may name the Docker of another machine.
const DOCKER_SOCKET: &str = "unix:///var/run/docker.sock";
/// Exists once Podman has run as root.
const PODMAN_STATE: &str = "/run/libpod";
/// The engine kills a container after the container's own time limit, which is usually far shorter.
const STOP_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const START_TIMEOUT: Duration = Duration::from_secs(2 * 60);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Engine {
    Docker,
    Podman,
}

#[derive(Clone, Debug)]
pub struct Container {
    engine: Engine,
    pub id: String,
    pub name: String,
    /// Its first process, or 0.
    pub pid: u32,
    /// The time of the last start that has succeeded.
    pub started_at: String,
    /// Why the last start has failed; empty after a start that has succeeded.
    pub error: String,
    pub has_restart_policy: bool,
    /// Started with `--rm`.
    pub is_deleted_by_stop: bool,
    /// Swarm starts a successor by itself.
    pub is_task_of_swarm: bool,
    /// The paths of the host that it mounts.
    pub sources: Vec<PathBuf>,
}

impl Engine {
    /// The engines that run. Through its socket, a question would start a Docker that was stopped on purpose.
    pub fn running() -> ExitResult<Vec<Engine>> {
        let mut engines = Vec::new();
        if manager::has_systemd()
            && units::show(&DOCKER_UNITS.map(String::from))?.iter().any(|unit| unit.state == "active")
        {
            engines.push(Engine::Docker);
        }
        if Path::new(PODMAN_STATE).exists() {
            engines.push(Engine::Podman);
        }
        Ok(engines)
    }

    /// The containers with this status, such as `running` or `exited`.
    pub fn containers(self, status: &str) -> ExitResult<Vec<Container>> {
        let filter = format!("status={status}");
        let ids = programs::run(self.command().args(["ps", "--all", "--quiet", "--filter", &filter]), ANSWER_TIMEOUT)?;
        if ids.is_empty() {
            return Ok(Vec::new());
        }
        let text = programs::run(self.command().args(["container", "inspect"]).args(ids.lines()), ANSWER_TIMEOUT)?;
        let all: Vec<Value> =
            serde_json::from_str(&text).context(|| format!("cannot read the containers of {self:?}"))?;
        Ok(all.iter().map(|details| self.container(details)).collect())
    }

    fn container(self, details: &Value) -> Container {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        let (state, settings) = (&details["State"], &details["HostConfig"]);
        let mounts = details["Mounts"].as_array().into_iter().flatten();
        Container {
            engine: self,
            id: text(&details["Id"]),
            name: text(&details["Name"]).trim_start_matches('/').into(),
            pid: state["Pid"].as_u64().and_then(|pid| pid.try_into().ok()).unwrap_or(0),
            started_at: text(&state["StartedAt"]),
            error: text(&state["Error"]),
            has_restart_policy: !matches!(&*text(&settings["RestartPolicy"]["Name"]), "" | "no"),
            is_deleted_by_stop: settings["AutoRemove"] == true,
            is_task_of_swarm: details["Config"]["Labels"]["com.docker.swarm.task.id"].is_string(),
            sources: mounts.map(|mount| text(&mount["Source"]).into()).collect(),
        }
    }

    fn command(self) -> Command {
        let mut command = Command::new(match self {
            Engine::Docker => "docker",
            Engine::Podman => "podman",
        });
        command.env("DOCKER_HOST", DOCKER_SOCKET).env_remove("DOCKER_CONTEXT");
        // With this variable, Podman would keep the container's monitor in the caller's service, to end with it.
        command.env_remove("INVOCATION_ID");
        command
    }
}

impl Container {
    pub fn start(&self) -> ExitResult {
        programs::run(self.engine.command().args(["start", &self.name]), START_TIMEOUT).map(drop)
    }

    /// With the signal and the time limit of the container.
    pub fn stop(&self) -> ExitResult {
        programs::run(self.engine.command().args(["stop", &self.name]), STOP_TIMEOUT).map(drop)
    }
}
