//! Stops the services and containers that use the mounts, and starts them again.
//!
//! keelfs stops only what it can start again without harm. For any other user, such as a shell or a running job, the
//! command fails.
//!
//! A service is stopped if its unit is ordered after a mount (`After=`), or if it *owns*, that is starts and stops, a
//! container that uses a mount. It is not enough that a process of a service uses a mount: that process may be a login
//! under sshd, or a job under cron.

use super::mounts::Mounts;
use crate::console::{shell_word, warn};
use crate::error::{ExitError, ExitResult};
use crate::host::containers::must_keep_running;
use crate::host::engines::{self, Container, Engine};
use crate::host::manager::{self, NODE_UNIT};
use crate::host::mount_users::{self, MountUser};
use crate::host::swarm;
use crate::host::units::{self, Unit};
use keelfs_base::proc;
use std::time::{Duration, Instant};

/// For all services together. Each has its own limit too.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// One round may not be enough: while a slow container stops, Swarm may already start a successor for another
/// container.
const ROUNDS_MAX: usize = 3;
/// A stop that takes this long gets a warning. By default, Docker and Podman wait twice as long before they kill a
/// container that ignores its stop signal.
const SLOW_STOP: Duration = Duration::from_secs(5);
const PROGRAMS_SHOWN: usize = 5;

/// Fails if a mount has a user that this command cannot stop and start again.
pub fn check(mounts: &Mounts) -> ExitResult {
    let services = services(mounts)?;
    if let Some(own) = MountUser::read(std::process::id())
        && let Some(service) = services.iter().find(|service| own.is_in(&service.cgroup))
    {
        let why = format!("this command runs in {}, which it would stop: run it with `systemd-run`", service.name);
        return Err(ExitError::failed(why));
    }

    let mut users = mount_users::find(&mounts.entries());
    let containers = containers(mounts, &users)?;
    if let Some(paused) = containers.iter().find(|container| container.status == "paused") {
        let why = format!("the container {} uses the mount, and is paused: unpause or stop it", paused.name);
        return Err(ExitError::failed(why));
    }

    // Only Podman labels a container with its owner. So a service that calls Docker or Podman without such a label may
    // own any of the containers. The check of the ownerless containers is then left to `stop_users`, which makes it
    // when the services have stopped.
    let owns = |service: &Unit, container: &Container| container.unit.as_ref() == Some(&service.name);
    let has_labeled_container = |service: &Unit| containers.iter().any(|container| owns(service, container));
    let has_unknown_owner = services.iter().any(|service| !has_labeled_container(service) && calls_engine(service));
    if !has_unknown_owner {
        let is_ownerless = |container: &&Container| !services.iter().any(|service| owns(service, container));
        for container in containers.iter().filter(is_ownerless) {
            check_restartable(container)?;
        }
    }

    // Any process outside these services and containers would keep the mount busy.
    users.retain(|user| !services.iter().any(|service| user.is_in(&service.cgroup)));
    users.retain(|user| !containers.iter().any(|container| is_part_of(user, container)));
    if users.is_empty() { Ok(()) } else { Err(in_use(&users)) }
}

fn in_use(users: &[MountUser]) -> ExitError {
    let shown = users.iter().take(PROGRAMS_SHOWN).map(|user| format!("{} (process {})", user.name, user.pid));
    let mut names = shown.collect::<Vec<_>>().join(", ");
    if users.len() > PROGRAMS_SHOWN {
        names += &format!(" and {} more", users.len() - PROGRAMS_SHOWN);
    }
    ExitError::failed(format!(
        "the mount is used by {names}, which keelfs does not stop. Leave the directory in shells, end other programs, \
         and drain a node of Kubernetes; a service that is ordered after the mount is stopped for you"
    ))
}

fn calls_engine(service: &Unit) -> bool {
    let names_engine = |text: &str| text.contains("docker") || text.contains("podman");
    let mut processes = proc::processes().filter_map(MountUser::read).filter(|process| process.is_in(&service.cgroup));
    names_engine(&service.commands) || processes.any(|process| names_engine(&process.name))
}

fn check_restartable(container: &Container) -> ExitResult {
    let why = match &container.swarm_service {
        // On a worker of Swarm, `is_job` fails, and the stop is allowed. That cannot repeat a job: `replace_task` fails
        // on a worker too.
        Some(service) if swarm::is_job(service).unwrap_or(false) => "is a job of Swarm".into(),
        None if container.is_deleted_by_stop => "a stop would delete it (--rm)".into(),
        None if container.is_supervised => "only its supervisor may start it".into(),
        None if !container.has_restart_policy => {
            format!("has no restart policy (`{}` sets one)", container.command_line("update --restart unless-stopped"))
        }
        _ => return Ok(()),
    };
    let name = &container.name;
    Err(ExitError::failed(format!(
        "the container {name} uses the mount, and {why}: stop it yourself, or wait for its end"
    )))
}

/// The running services to stop, with the units that systemd would stop together with them. Fails while one of them is
/// a job.
fn services(mounts: &Mounts) -> ExitResult<Vec<Unit>> {
    if !manager::has_systemd() {
        return Ok(Vec::new());
    }

    let mut providers =
        mounts.points().iter().map(|point| manager::mount_unit(point)).collect::<ExitResult<Vec<_>>>()?;
    if mounts.has_node() {
        providers.push(NODE_UNIT.into());
    }

    // An owned container must be stopped through its service. If it were stopped directly, the service would delete it,
    // and this command could not start it again.
    let mut names: Vec<String> = units::show(&providers)?.into_iter().flat_map(|unit| unit.later).collect();
    let containers = containers(mounts, &mount_users::find(&mounts.entries()))?;
    names.extend(containers.into_iter().filter_map(|container| container.unit));
    names.retain(|name| name.ends_with(".service") && !is_never_stopped(name));

    // A finished job may still count as active (`RemainAfterExit=yes`). It should run again only if systemd stops it as
    // a dependent of an included service. The first search finds the daemons that depend on a finished job. The second
    // brings back the finished jobs that systemd will stop.
    let mut candidates = units::running_with_dependents(names)?;
    candidates.retain(|service| !(service.is_job && service.has_exited));
    let services = units::running_with_dependents(candidates.into_iter().map(|service| service.name).collect())?;

    let Some(job) = services.iter().find(|service| service.is_unfinished_job()) else { return Ok(services) };
    let name = shell_word(job.name.as_ref());
    Err(ExitError::failed(format!(
        "{name} needs the mount, and a restart could repeat its work: wait for its end, run `systemctl stop {name}`, or \
         allow restarts with Restart=on-failure in its unit"
    )))
}

fn is_never_stopped(unit: &str) -> bool {
    must_keep_running(unit) || unit.starts_with("systemd-")
}

/// The running containers that use a mount, and those that share a namespace of such a container, and so must restart
/// with it. `users` are the processes that use a mount.
fn containers(mounts: &Mounts, users: &[MountUser]) -> ExitResult<Vec<Container>> {
    let mut all = Vec::new();
    for engine in Engine::ALL {
        let of_engine = engine.containers()?.unwrap_or_default();
        all.extend(of_engine.into_iter().filter(Container::runs));
    }

    // `users` has only the processes on the present mounts. A container may instead have its volume on an earlier mount
    // at the same path, such as one whose process was killed.
    let (mut pending, mut others): (Vec<_>, Vec<_>) = all.into_iter().partition(|container| {
        users.iter().any(|user| is_part_of(user, container))
            || mounts.points().iter().any(|point| container.has_source_in(point))
    });
    let mut affected = Vec::new();
    while let Some(container) = pending.pop() {
        pending.extend(others.extract_if(.., |other| other.joins(&container)));
        affected.push(container);
    }
    Ok(affected)
}

fn is_part_of(process: &MountUser, container: &Container) -> bool {
    process.pid == container.pid || process.cgroups.iter().any(|path| path.contains(&container.id))
}

/// The services and containers that the command has begun to stop, and so must start again.
pub struct StoppedUsers<'a> {
    services: Vec<Unit>,
    containers: Vec<Container>,
    show_step: &'a dyn Fn(&str),
}

impl<'a> StoppedUsers<'a> {
    pub fn new(show_step: &'a dyn Fn(&str)) -> StoppedUsers<'a> {
        StoppedUsers { services: Vec::new(), containers: Vec::new(), show_step }
    }

    pub fn names(&self) -> Vec<String> {
        let services = self.services.iter().map(|service| service.name.clone());
        services.chain(self.containers.iter().map(|container| container.name.clone())).collect()
    }

    /// Services come first, because a service may stop its own containers.
    pub fn stop_users(&mut self, mounts: &Mounts, may_continue: &mut dyn FnMut() -> ExitResult) -> ExitResult {
        self.services = services(mounts)?;
        let names: Vec<String> = self.services.iter().map(|service| service.name.clone()).collect();
        for name in &names {
            self.tell("stopping", name);
        }
        units::order("stop", &names, SERVICES_TIMEOUT)?;

        for _ in 0..ROUNDS_MAX {
            may_continue()?;
            let containers = containers(mounts, &mount_users::find(&mounts.entries()))?;
            if containers.is_empty() {
                break;
            }
            for container in &containers {
                check_restartable(container)?;
            }
            self.stop_containers(&containers)?;
        }

        may_continue()?;
        let users = mount_users::find(&mounts.entries());
        if users.is_empty() { Ok(()) } else { Err(in_use(&users)) }
    }

    fn stop_containers(&mut self, containers: &[Container]) -> ExitResult {
        for container in containers {
            self.tell("stopping", &container.name);
        }
        // A container that an earlier round has stopped may run again. List it only once.
        self.containers.retain(|known| containers.iter().all(|container| container.id != known.id));
        self.containers.extend_from_slice(containers);
        engines::in_parallel(containers, stop_container).into_iter().collect()
    }

    /// No failure keeps the others from starting.
    pub fn start_again(&mut self) -> Vec<ExitError> {
        let mut failures = Vec::new();
        self.containers.sort_by_key(Container::start_order);
        // Only Swarm can start its own containers.
        for container in self.containers.iter().filter(|container| container.swarm_service.is_none()) {
            self.tell("starting", &container.name);
            failures.extend(container.start().err());
        }

        let mut awaited = Vec::new();
        for service in &self.services {
            self.tell("starting", &service.name);
            // A one-shot unit with Restart=, such as the nightly backup, stays "activating" until its work is done.
            if service.state == "activating" {
                failures.extend(units::begin_anew(&service.name).err());
            } else {
                awaited.push(service.name.clone());
            }
        }
        failures.extend(units::order("start", &awaited, SERVICES_TIMEOUT).err());

        for container in &self.containers {
            replace_task(container);
        }
        failures
    }

    fn tell(&self, step: &str, name: &str) {
        (self.show_step)(&format!("{step} {name}"));
    }
}

/// All other users stay stopped until the slowest container has ended.
fn stop_container(container: &Container) -> ExitResult {
    let begun = Instant::now();
    container.stop()?;
    if begun.elapsed() >= SLOW_STOP {
        let seconds = begun.elapsed().as_secs();
        warn(&format!("{container} took {seconds} s to stop. If it ignores its stop signal, run it with --init"));
    }
    Ok(())
}

/// Only a manager of Swarm can make sure that a task gets a successor. If none appears on a worker, the process of the
/// new mount reports that as a problem.
fn replace_task(container: &Container) {
    if let Some(service) = &container.swarm_service
        && swarm::replace(container, service).is_err()
    {
        warn(&format!(
            "cannot check whether Swarm replaces the task of {service}. If `docker service ls` on a manager shows too \
             few replicas, run `docker service update --force {service}` there"
        ));
    }
}
