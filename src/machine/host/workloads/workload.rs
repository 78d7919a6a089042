//! Lists and kills workloads.
//!
//! What must survive never counts as a workload: a login, a container engine, and a cgroup that contains process 1,
//! this process, a node, a mount, or a process outside our pid namespace.

use super::cgroups::{Hierarchy, WorkloadKind, classify, processes_below};
use super::processes::{program_of, start_of};
use crate::host::containers;
use crate::process::children::{Daemon, Service};
use keelfs_base::cgroup::{self, container_id};
use keelfs_base::proc;
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

const SHORT_ID_DIGITS: usize = 12;

const DOCKER_CONTAINERS: &str = "/var/lib/docker/containers";

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Workload {
    /// The directory of the cgroup.
    cgroup: PathBuf,
    kind: WorkloadKind,
}

impl Workload {
    /// All workloads that have a process. Empty without cgroup v2.
    pub fn all() -> Vec<Workload> {
        let Some(hierarchy) = Hierarchy::find() else { return Vec::new() };
        let listed = containers::units();
        let found: BTreeSet<_> = proc::processes().filter_map(|pid| hierarchy.workload_of(pid, &listed)).collect();
        found.into_iter().filter(|workload| !workload.is_protected()).collect()
    }

    /// `pid` may also be that of a thread.
    pub fn of_process(pid: u32) -> Option<Workload> {
        Hierarchy::find()?.workload_of(pid, &containers::units()).filter(|workload| !workload.is_protected())
    }

    pub fn unit(&self) -> Option<&str> {
        match &self.kind {
            WorkloadKind::Container { .. } => None,
            WorkloadKind::Service { unit } => Some(unit),
        }
    }

    pub fn container_id(&self) -> Option<&str> {
        match &self.kind {
            WorkloadKind::Container { id } => Some(id),
            WorkloadKind::Service { .. } => None,
        }
    }

    pub fn is_of_docker(&self) -> bool {
        self.container_id().and_then(name_in_docker).is_some()
    }

    /// The runtime crun does not freeze the container's cgroup itself, but a child of that cgroup with the name
    /// `container`.
    pub fn is_paused(&self) -> bool {
        let is_frozen = |file| fs::read(self.cgroup.join(file)).is_ok_and(|value| value.starts_with(b"1"));
        is_frozen("cgroup.freeze") || is_frozen("container/cgroup.freeze")
    }

    /// Without those of the containers inside the workload.
    pub fn processes(&self) -> Vec<u32> {
        processes_below(&self.cgroup, &|name| container_id(name).is_none())
    }

    /// The oldest process: process 1 of a container.
    pub fn main_process(&self) -> Option<u32> {
        let started = self.processes().into_iter().filter_map(|pid| Some((start_of(pid)?, pid)));
        started.min().map(|(_, pid)| pid)
    }

    /// As time since the boot (`CLOCK_BOOTTIME`).
    pub fn began(&self) -> Option<Duration> {
        self.processes().into_iter().filter_map(start_of).min()
    }

    /// Also kills the containers inside the workload. Does not wait.
    pub fn kill(&self) -> io::Result<()> {
        let file = fs::OpenOptions::new().write(true).open(self.cgroup.join("cgroup.kill"));
        match file {
            Ok(mut file) => io::Write::write_all(&mut file, b"1"),
            // Linux before 5.14, or the workload has ended.
            Err(why) if why.kind() == io::ErrorKind::NotFound => self.kill_each_process(),
            Err(why) => Err(why),
        }
    }

    fn kill_each_process(&self) -> io::Result<()> {
        for pid in self.all_processes().into_iter().filter_map(|pid| Pid::from_raw(pid as i32)) {
            match kill_process(pid, Signal::KILL) {
                Ok(()) | Err(rustix::io::Errno::SRCH) => {}
                Err(why) => return Err(why.into()),
            }
        }
        Ok(())
    }

    fn all_processes(&self) -> Vec<u32> {
        processes_below(&self.cgroup, &|_| true)
    }

    fn is_protected(&self) -> bool {
        let is_keelfs = |pid| [Service::AnyNode, Service::AnyMount].iter().any(|any| Daemon::open(pid, any).is_some());
        // The kernel lists a process outside our pid namespace as 0.
        let is_foreign_or_init = |pid: u32| pid == 0 || pid == 1;
        self.all_processes()
            .into_iter()
            .any(|pid| is_foreign_or_init(pid) || pid == std::process::id() || is_keelfs(pid))
    }
}

/// Reads files, so take the name before the workload ends.
impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = match &self.kind {
            WorkloadKind::Service { unit } => return write!(f, "service {unit}"),
            WorkloadKind::Container { id } => id,
        };
        let short = &id[..SHORT_ID_DIGITS];
        if let Some(name) = name_in_docker(id) {
            return write!(f, "container {name} ({short})");
        }
        match self.main_process().and_then(program_of) {
            Some(program) => write!(f, "container {short} ({program})"),
            None => write!(f, "container {short}"),
        }
    }
}

fn name_in_docker(id: &str) -> Option<String> {
    let text = fs::read(Path::new(DOCKER_CONTAINERS).join(id).join("config.v2.json")).ok()?;
    let settings: serde_json::Value = serde_json::from_slice(&text).ok()?;
    Some(settings["Name"].as_str()?.trim_start_matches('/').escape_debug().to_string())
}

impl Hierarchy {
    fn workload_of(&self, pid: u32, listed: &[String]) -> Option<Workload> {
        let path = cgroup::of(pid)?;
        let (cgroup, kind) = classify(Path::new(&path), listed)?;
        Some(Workload { cgroup: self.directory.join(cgroup.strip_prefix(&self.root).ok()?), kind })
    }
}
