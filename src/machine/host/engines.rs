//! Lists, starts and stops the containers of Docker and Podman, through their command lines.
//!
//! The kernel shows which containers run (see `workloads`). But only the engine knows why a container does not run, can
//! start it, and can stop it for good.

use super::workloads::{namespace_of, start_of};
use super::{manager, units};
use crate::error::{ExitError, ExitResult};
use crate::process::oom;
use crate::process::programs::{self, ANSWER_TIMEOUT};
use humantime::format_rfc3339_nanos;
use keelfs_base::uptime::since_boot;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::fmt;
use std::path::{Path, PathBuf};
use std::process::Command;
use std::time::{Duration, SystemTime};

const DOCKER_UNITS: [&str; 2] = ["docker.service", "snap.docker.dockerd.service"];
/// Named explicitly, because the settings of root may name the Docker of another machine.
const DOCKER_SOCKET: &str = "unix:///var/run/docker.sock";
/// One of these exists once Podman has run as root. Only the second outlasts a boot.
const PODMAN_STATE: [&str; 2] = ["/run/libpod", "/var/lib/containers/storage/libpod"];
/// The engine kills a container after the container's own limit, usually far sooner.
const STOP_TIMEOUT: Duration = Duration::from_secs(10 * 60);
const START_TIMEOUT: Duration = Duration::from_secs(2 * 60);
/// If a user has stopped a container at the same time as keelfs, Docker may log the user's stop a moment later.
const EVENT_DELAY: Duration = Duration::from_secs(1);
const RESTART_LABEL: &str = "keelfs.restart";
/// The namespaces that containers can share: the name in `/proc/PID/ns`, and the setting in the output of `inspect`.
const NAMESPACES: [(&str, &str); 3] = [("net", "NetworkMode"), ("pid", "PidMode"), ("ipc", "IpcMode")];
const SWARM_LABEL: &str = "com.docker.swarm.service.name";
const SUPERVISOR_LABELS: [&str; 3] = [SWARM_LABEL, "io.kubernetes.pod.uid", "com.hashicorp.nomad.alloc_id"];

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Engine {
    Docker,
    Podman,
}

/// What an engine says about one container, with the same meaning for both engines.
#[derive(Clone, Debug)]
pub struct Container {
    pub engine: Engine,
    pub id: String,
    pub name: String,
    /// `running`, `paused`, `exited` and so on.
    pub status: String,
    /// 0 if the container does not run.
    pub pid: u32,
    pub exit_code: i64,
    /// The container has a health check, which has failed or has not passed yet.
    pub lacks_health: bool,
    /// The last start has failed. Podman 4.3 does not report that.
    pub has_error: bool,
    /// The last start may have failed for lack of a volume, or of a container whose namespace this one shares.
    pub may_have_lacked_volume: bool,
    /// By its policy, Podman should have restarted the container. Podman tries only once, and records no error.
    pub has_missed_restart: bool,
    /// For a container that is down: a user has stopped it. `false` if that cannot be known.
    pub is_stopped_by_user: bool,
    pub has_restart_policy: bool,
    /// The container was started with `--rm`.
    pub is_deleted_by_stop: bool,
    /// The container has a named volume, or a namespace of another container. So it may be able to start properly only
    /// after other containers have been stopped or restarted too.
    pub needs_others: bool,
    /// The label `keelfs.restart=false` forbids a mount to end or start the container.
    pub is_exempt: bool,
    /// Swarm, Kubernetes or Nomad has created the container.
    pub is_supervised: bool,
    pub swarm_service: Option<String>,
    /// The systemd unit that creates the container at each start, such as one that Podman's Quadlet has generated.
    pub unit: Option<String>,
    /// As the engine prints it. The text begins with the year, so times are compared as text.
    started_at: String,
    joined: Vec<JoinedNamespace>,
    /// The paths of the host that the container mounts.
    sources: Vec<PathBuf>,
}

/// A namespace that a container shares with the container that owns it.
#[derive(Clone, Debug)]
struct JoinedNamespace {
    kind: &'static str,
    /// The id or the name of the owner.
    owner: String,
}

impl Engine {
    pub const ALL: [Engine; 2] = [Engine::Docker, Engine::Podman];

    /// `None`: the engine does not run.
    pub fn containers(self) -> ExitResult<Option<Vec<Container>>> {
        if !self.runs()? {
            return Ok(None);
        }
        let list = || self.ask(&["ps", "--all", "--quiet", "--no-trunc"]);
        let ids = list()?;
        if ids.is_empty() {
            return Ok(Some(Vec::new()));
        }

        let mut inspect = self.command();
        let (text, failure) =
            programs::output(inspect.args(["container", "inspect"]).args(ids.lines()), ANSWER_TIMEOUT)?;
        let all: Vec<Value> = serde_json::from_str(&text).unwrap_or_default();
        let found: Vec<Container> = all.iter().map(|details| self.container(details)).collect();

        // `inspect` also fails if a container was deleted meanwhile, and then shows the others.
        let missing: Vec<&str> = ids.lines().filter(|id| found.iter().all(|container| container.id != *id)).collect();
        if !missing.is_empty() && list()?.lines().any(|id| missing.contains(&id)) {
            return Err(failure.unwrap_or_else(|| ExitError::failed(format!("cannot read the containers of {self:?}"))));
        }
        Ok(Some(found))
    }

    /// For Docker, systemd is asked: a request to Docker's socket would start a Docker that was stopped on purpose.
    fn runs(self) -> ExitResult<bool> {
        match self {
            Engine::Docker if !manager::has_systemd() => Ok(false),
            Engine::Docker => {
                let units = units::show(&DOCKER_UNITS.map(String::from))?;
                Ok(units.iter().any(|unit| unit.state == "active"))
            }
            Engine::Podman => {
                Ok(programs::find("podman").is_some() && PODMAN_STATE.iter().any(|state| Path::new(state).exists()))
            }
        }
    }

    fn container(self, details: &Value) -> Container {
        let state = &details["State"];
        let settings = &details["HostConfig"];
        let label = |name: &str| details["Config"]["Labels"][name].as_str().map(String::from);
        let mounts = details["Mounts"].as_array().into_iter().flatten();
        let sources: Vec<String> = mounts.clone().map(|mount| text(&mount["Source"])).collect();
        let joined = joined_namespaces(settings);

        // Only the text of the error says why the last start has failed. The source `/` would match any path in that
        // text.
        let error = text(&state["Error"]);
        let has_error = !error.is_empty();
        let names_volume = sources.iter().any(|source| source.len() > "/".len() && error.contains(source));
        let names_namespace = joined.iter().any(|joined| error.contains(&joined.owner) || error.contains("namespace"));

        // Only Podman reports `StoppedByUser`. For Docker, one case can be inferred. Under these policies, Docker
        // restarts a crashing container for ever. So if such a container has been restarted, and is now down without a
        // failed start, a user has stopped it.
        let policy = text(&settings["RestartPolicy"]["Name"]);
        let was_looping = matches!(&*policy, "always" | "unless-stopped") && details["RestartCount"].as_u64() > Some(0);
        let is_stopped_loop = self == Engine::Docker && was_looping && !has_error;
        let is_stopped_by_user = state["StoppedByUser"] == true || is_stopped_loop;

        let is_deleted_by_stop = settings["AutoRemove"] == true;
        let has_restart_policy = !matches!(&*policy, "" | "no");
        Container {
            engine: self,
            id: text(&details["Id"]),
            name: text(&details["Name"]).trim_start_matches('/').into(),
            status: text(&state["Status"]),
            pid: state["Pid"].as_u64().and_then(|pid| pid.try_into().ok()).unwrap_or(0),
            exit_code: state["ExitCode"].as_i64().unwrap_or(0),
            lacks_health: matches!(state["Health"]["Status"].as_str(), Some("starting" | "unhealthy")),
            has_error,
            may_have_lacked_volume: names_volume || names_namespace,
            has_missed_restart: self == Engine::Podman && is_restart_due(details),
            is_stopped_by_user,
            has_restart_policy,
            is_deleted_by_stop,
            needs_others: !joined.is_empty() || mounts.clone().any(|mount| mount["Type"] == "volume"),
            is_exempt: label(RESTART_LABEL).is_some_and(|value| value.eq_ignore_ascii_case("false")),
            is_supervised: SUPERVISOR_LABELS.into_iter().any(|name| label(name).is_some()),
            swarm_service: label(SWARM_LABEL),
            // The label alone does not show that a unit creates the container. podman-compose sets `podman-compose@…`
            // although no such unit exists. And a container of Quadlet is deleted by its stop, or has a restart policy,
            // as those of a pod from a `.kube` file do.
            unit: label("PODMAN_SYSTEMD_UNIT")
                .filter(|unit| !unit.starts_with("podman-compose@"))
                .filter(|_| is_deleted_by_stop || has_restart_policy),
            started_at: text(&state["StartedAt"]),
            joined,
            sources: sources.into_iter().map(PathBuf::from).collect(),
        }
    }

    pub(super) fn ask(self, arguments: &[&str]) -> ExitResult<String> {
        programs::run(self.command().args(arguments), ANSWER_TIMEOUT)
    }

    fn program(self) -> &'static str {
        match self {
            Engine::Docker => "docker",
            Engine::Podman => "podman",
        }
    }

    fn command(self) -> Command {
        let mut command = Command::new(programs::find(self.program()).unwrap_or_else(|| self.program().into()));
        command.env("PATH", programs::search_path());
        command.env("DOCKER_HOST", DOCKER_SOCKET).env_remove("DOCKER_CONTEXT");
        // With this variable, Podman would leave the process that monitors the container in keelfs's service, where it
        // is killed when the service stops.
        command.env_remove("INVOCATION_ID");
        command
    }
}

fn text(value: &Value) -> String {
    value.as_str().unwrap_or_default().to_owned()
}

fn joined_namespaces(settings: &Value) -> Vec<JoinedNamespace> {
    let mut joined = Vec::new();
    for (kind, setting) in NAMESPACES {
        if let Some(owner) = text(&settings[setting]).strip_prefix("container:") {
            joined.push(JoinedNamespace { kind, owner: owner.into() });
        }
    }
    joined
}

fn is_restart_due(details: &Value) -> bool {
    // Only in Podman 5 does a missing `StoppedByUser` mean "no": old releases never report that field. Podman 5 is
    // recognized because it gives the stop signal by name, not by number.
    let tells_of_stops = details["Config"]["StopSignal"].is_string();
    let policy = &details["HostConfig"]["RestartPolicy"];
    // A maximum of 0 means that there is no limit.
    let limit = policy["MaximumRetryCount"].as_u64().filter(|limit| *limit > 0);
    let has_retries = limit.is_none() || details["RestartCount"].as_u64() < limit;
    let is_wanted = match policy["Name"].as_str() {
        Some("always" | "unless-stopped") => true,
        Some("on-failure") => details["State"]["ExitCode"] != 0 && has_retries,
        _ => false,
    };
    is_wanted && tells_of_stops && details["State"]["StoppedByUser"] != true
}

impl Container {
    pub fn runs(&self) -> bool {
        self.status == "running" || self.status == "paused"
    }

    /// `None`: the container does not run.
    pub fn run_time(&self) -> Option<Duration> {
        Some(since_boot().saturating_sub(start_of(self.pid)?))
    }

    /// Nothing starts the container again when it has ended.
    pub fn is_job(&self) -> bool {
        !self.has_restart_policy && !self.is_supervised && self.unit.is_none()
    }

    pub fn has_source_in(&self, point: &Path) -> bool {
        self.sources.iter().any(|source| source.starts_with(point))
    }

    pub fn joins(&self, other: &Container) -> bool {
        self.namespaces_from(other).next().is_some()
    }

    /// Whether this container is left with a former namespace of the other one, which has been restarted.
    pub fn is_left_by(&self, other: &Container) -> bool {
        let of_both = |kind| namespace_of(self.pid, kind).zip(namespace_of(other.pid, kind));
        let differs = self.namespaces_from(other).filter_map(of_both).any(|(own, others)| own != others);
        // The namespaces also differ if a program has left its namespace by itself, which a restart would not mend.
        differs && other.started_at > self.started_at
    }

    fn namespaces_from(&self, other: &Container) -> impl Iterator<Item = &'static str> {
        let from_other = self.joined.iter().filter(|joined| joined.owner == other.id || joined.owner == other.name);
        from_other.map(|joined| joined.kind)
    }

    /// Containers that join namespaces come last. Otherwise the order of their last starts is kept, because a container
    /// may need one that has started earlier.
    pub fn start_order(&self) -> impl Ord + use<> {
        (!self.joined.is_empty(), self.started_at.clone())
    }

    /// For a message. The engines allow only names that need no quotes.
    pub fn command_line(&self, verb: &str) -> String {
        format!("{} {verb} {}", self.engine.program(), self.name)
    }

    pub fn start(&self) -> ExitResult {
        let mut command = self.engine.command();
        // A container of Podman is a descendant of this process.
        oom::unprotect(&mut command);
        programs::run(command.args(["start", &self.id]), START_TIMEOUT).map(drop)
    }

    pub fn stop(&self) -> ExitResult {
        programs::run(self.engine.command().args(["stop", &self.id]), STOP_TIMEOUT).map(drop)
    }

    pub fn kill(&self) -> ExitResult {
        self.engine.ask(&["kill", &self.id])?;
        // Podman returns before the container has ended. The wait fails if a container with `--rm` is gone already.
        let _ = self.engine.ask(&["wait", &self.id]);
        Ok(())
    }

    /// How many runs of `docker stop` on this container have ended since `time`; 0 for Podman.
    ///
    /// A user may stop a container while keelfs ends it, and keelfs must then not start it again. The container's state
    /// does not show the user's stop, so the caller compares this count with the number of its own stops.
    pub fn stops_since(&self, time: SystemTime) -> usize {
        if self.engine != Engine::Docker {
            return 0;
        }
        let since = format_rfc3339_nanos(time).to_string();
        let until = format_rfc3339_nanos(SystemTime::now() + EVENT_DELAY).to_string();
        let of_this = format!("--filter=container={}", self.id);
        // The format is a template without fields, so Docker prints the line `stop` for each event.
        let options =
            ["events", "--since", &since, "--until", &until, &of_this, "--filter=event=stop", "--format=stop"];
        self.engine.ask(&options).map_or(0, |events| events.lines().count())
    }
}

impl fmt::Display for Container {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "container {} ({:.12})", self.name, self.id)
    }
}

/// Returns the results in order. A stop waits for its container, and should not delay the other stops.
pub fn in_parallel<T: Sync, R: Send>(items: &[T], stop: impl Fn(&T) -> R + Sync) -> Vec<R> {
    std::thread::scope(|scope| {
        let threads: Vec<_> = items.iter().map(|item| scope.spawn(|| stop(item))).collect();
        threads.into_iter().map(|thread| thread.join().expect("a stop does not panic")).collect()
    })
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    #[test]
    fn the_pod_of_a_kube_quadlet_belongs_to_its_unit() {
        let unit_of = |label: &str| {
            let labels = json!({"Labels": {"PODMAN_SYSTEMD_UNIT": label}});
            let details = json!({"Config": labels, "HostConfig": {"RestartPolicy": {"Name": "always"}}});
            Engine::Podman.container(&details).unit
        };
        assert_eq!(unit_of("app.service").as_deref(), Some("app.service"));
        assert_eq!(unit_of("podman-compose@app.service"), None);
    }

    #[test]
    fn a_sidecar_can_fail_by_its_own_fault() {
        let is_ours = |error: &str| {
            let details = json!({"State": {"Error": error}, "HostConfig": {"NetworkMode": "container:0123"}});
            Engine::Docker.container(&details).may_have_lacked_volume
        };
        assert!(is_ours("cannot join network of a non running container: 0123"));
        assert!(is_ours("cannot join network namespace of a non running container: container vpn is exited"));
        assert!(!is_ours("executable file not found in $PATH"));
    }

    #[test]
    fn podman_owes_no_restart_after_a_stop_or_a_completed_job() {
        let is_owed = |signal: Value, policy: &str, limit: u32, state: Value| {
            let settings = json!({"RestartPolicy": {"Name": policy, "MaximumRetryCount": limit}});
            let details =
                json!({"Config": {"StopSignal": signal}, "HostConfig": settings, "RestartCount": 2, "State": state});
            Engine::Podman.container(&details).has_missed_restart
        };
        assert!(is_owed(json!("SIGTERM"), "always", 0, json!({"ExitCode": 1})));
        assert!(is_owed(json!("SIGTERM"), "on-failure", 3, json!({"ExitCode": 1})));
        assert!(!is_owed(json!("SIGTERM"), "on-failure", 2, json!({"ExitCode": 1})));
        assert!(!is_owed(json!("SIGTERM"), "on-failure", 0, json!({"ExitCode": 0})));
        assert!(!is_owed(json!("SIGTERM"), "always", 0, json!({"ExitCode": 1, "StoppedByUser": true})));
        assert!(!is_owed(json!(15), "always", 0, json!({"ExitCode": 1})));
    }
}
