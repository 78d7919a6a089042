//! For `keelfs remount`: stops the services and containers that use the mounts, and starts them again.
//!
//! A mount can be replaced only when nothing holds it. For example, a web server with a volume in the mount is stopped
//! before the unmount, and started afterwards. keelfs stops only what it can start again without harm. For any other
//! user, such as a shell or a running job, the command fails. A *job* is a container or service that is meant to run
//! only once, so another start could repeat its work.
//!
//! A service is stopped if its unit is ordered after a mount (`After=`), or if it *owns*, that is starts and stops, a
//! container that uses a mount. systemd then also stops the *dependents* of the service, the units that require it. It
//! is not enough that a process of a service uses a mount: that process may be a login under sshd, or a job under cron.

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

/// How long all services may take to stop, or to start. Each has its own limit too.
const SERVICES_TIMEOUT: Duration = Duration::from_secs(10 * 60);
/// How often the containers are listed and stopped. One round may not be enough: while a slow container stops, Swarm
/// may already start a successor for another container.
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

    // Check that this command can restart each container that no service owns. The other containers stop and start with
    // their services.
    //
    // Only Podman labels a container with its owner. So a service may call Docker or Podman although no label names
    // it. Such a service may own any of the containers. The check is then left to `stop_users`, which makes it when the
    // services have stopped and only ownerless containers are left.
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

/// Whether a service seems to run containers: its commands or its processes name Docker or Podman.
fn calls_engine(service: &Unit) -> bool {
    let names_engine = |text: &str| text.contains("docker") || text.contains("podman");
    let mut processes = proc::processes().filter_map(MountUser::read).filter(|process| process.is_in(&service.cgroup));
    names_engine(&service.commands) || processes.any(|process| names_engine(&process.name))
}

/// Fails if a container could not or should not be started again after a stop.
fn check_restartable(container: &Container) -> ExitResult {
    let why = match &container.swarm_service {
        // In Docker Swarm, only a manager machine can tell whether a service is a job. On a worker machine, `is_job`
        // fails, and the stop is allowed. That cannot repeat a job: keelfs starts a container of Swarm again only by
        // `replace_task`, which fails on a worker too.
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

/// The running services that are ordered after a mount or own one of its containers, and the units that systemd would
/// stop together with them. Fails while one of them is a job.
fn services(mounts: &Mounts) -> ExitResult<Vec<Unit>> {
    if !manager::has_systemd() {
        return Ok(Vec::new());
    }

    // The units that provide the mounts.
    let mut providers =
        mounts.points().iter().map(|point| manager::mount_unit(point)).collect::<ExitResult<Vec<_>>>()?;
    if mounts.has_node() {
        providers.push(NODE_UNIT.into());
    }

    // The services that start after these units, and the services that own containers. An owned container must be
    // stopped through its service. If it were stopped directly, the service would delete it, and this command could not
    // start it again.
    let mut names: Vec<String> = units::show(&providers)?.into_iter().flat_map(|unit| unit.later).collect();
    let containers = containers(mounts, &mount_users::find(&mounts.entries()))?;
    names.extend(containers.into_iter().filter_map(|container| container.unit));
    names.retain(|name| name.ends_with(".service") && !is_never_stopped(name));

    // A finished job may still count as active (`RemainAfterExit=yes`). Include such a job only if it is a dependent of
    // an included service: systemd then stops the job too, so it must be started again. Any other finished job needs no
    // stop, and should not run again.
    //
    // 1. Add the dependents. A daemon that depends on a finished job is found only in this step.
    // 2. Drop all finished jobs.
    // 3. Add the dependents of the remaining services, which brings back the finished jobs that systemd will stop.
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
    // at the same path, such as one whose process was killed. So a container also counts if the host path of one of its
    // volumes is below a mount point.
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

/// Whether the process is the container's first process, or is in a cgroup that is named after the container's id.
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

    /// Stops all users of the mounts. Services come first, because a service may stop its own containers. Between the
    /// steps, an error of `may_continue` ends the work.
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

    /// Starts all that was stopped, and returns the failures. No failure keeps the others from starting.
    pub fn start_again(&mut self) -> Vec<ExitError> {
        let mut failures = Vec::new();
        self.containers.sort_by_key(Container::start_order);
        // Only Swarm can start its own containers; `replace_task` below sees to those.
        for container in self.containers.iter().filter(|container| container.swarm_service.is_none()) {
            self.tell("starting", &container.name);
            failures.extend(container.start().err());
        }

        let mut awaited = Vec::new();
        for service in &self.services {
            self.tell("starting", &service.name);
            // A one-shot unit with Restart=, such as the nightly backup, stays "activating" until its work is done. If
            // the unit was in that state before the stop, start it without waiting.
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

/// Stops a container, and warns if it is slow: all other users stay stopped until the slowest container has ended.
fn stop_container(container: &Container) -> ExitResult {
    let begun = Instant::now();
    container.stop()?;
    if begun.elapsed() >= SLOW_STOP {
        let seconds = begun.elapsed().as_secs();
        warn(&format!("{container} took {seconds} s to stop. If it ignores its stop signal, run it with --init"));
    }
    Ok(())
}

/// Swarm does not restart a stopped container, which it calls a *task*, but creates a successor. If this container was
/// a task, this makes sure that it gets one. Only a manager machine can do that, so on a worker this warns. If no
/// successor appears there, the process of the new mount reports that as a problem.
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
