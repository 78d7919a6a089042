//! The mount option `restart`: kills the containers and listed services that a loss has hit, so that their engine or
//! systemd starts them anew, as after a power failure. Fencing is what makes a loss safe; this only cures it.
//!
//! A workload is hit if one of its processes is fenced, or if it holds a dead *predecessor*: an earlier mount at this
//! path. Dead mounts at other paths are left to their own successors, which may have other options or no majority yet.
//!
//! Nothing is killed before a new start can succeed: a majority must answer, and the bind mounts must be back.

use super::dead_mounts::{self, RECORDS, Search};
use super::overlap::announced_devices;
use crate::client::Client;
use crate::fs::{Harm, HitProgram};
use crate::fuse::FencedProcess;
use crate::fuse::table::{MountEntry, mounted_at};
use crate::machine::error::ExitResult;
use crate::machine::host::mount_table::Device;
use crate::machine::host::workloads::{self, Workload};
use crate::machine::host::{fstab, manager, units};
use crate::proxy::{Proxy, ask, since_boot};
use crate::timing::MAJORITY_TIMEOUT;
use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use tokio::runtime::Handle;

/// How long the bind mounts of `/etc/fstab` may take to return. Their watcher needs a few seconds.
const BIND_TIMEOUT: Duration = Duration::from_secs(30);
/// The delay before the second search for users of a predecessor. It doubles each time.
const SEARCH_DELAY_MIN: Duration = Duration::from_secs(2);
/// How long systemd may take to notice that a killed service has ended, and to run its commands for a stop.
const SERVICE_TIMEOUT: Duration = Duration::from_secs(5 * 60);

/// Leave the record by which later mounts at this path find the users of this mount.
pub fn record(dir: &Path, restart: bool) {
    if let Some(Err(why)) = mounted_at(dir).as_ref().map(dead_mounts::record)
        && restart
        && rustix::process::geteuid().is_root()
    {
        tracing::warn!("cannot write to {RECORDS}: {why}; if this mount is killed, its users may not be restarted");
    }
}

pub struct Restarts {
    path: PathBuf,
    device: Device,
    tree: Client,
    runtime: Handle,
    mounted: Instant,
    /// When the bind mounts were back, as time since the boot. What began later is not killed for a dead mount: the
    /// next start would meet the same, and so on for ever.
    repaired: Option<Duration>,
    predecessors: Predecessors,
    /// When each was killed, as time since the boot, while its processes still exist.
    killed: BTreeMap<Workload, Duration>,
    /// The warnings of the last search are not repeated.
    warned: BTreeSet<Workload>,
    /// The killed services that may need a start.
    stopping: Vec<KilledService>,
}

impl Restarts {
    /// For the mount that this process serves at `path`. `None`, with a warning: it cannot restart anything.
    pub fn new(path: &Path, proxy: &Proxy, is_in_our_namespace: bool) -> Option<Restarts> {
        let device = mounted_at(path).as_ref().and_then(MountEntry::device_numbers);
        let why = match device {
            _ if !rustix::process::geteuid().is_root() => "only root can restart containers and services",
            _ if !workloads::has_cgroups() => "cgroup v2 is not mounted",
            Some(device) if is_in_our_namespace => return Some(Restarts::of(path, device, proxy)),
            _ => "the mount is not in the namespace of its process",
        };
        tracing::warn!("the option restart has no effect at {}: {why}", path.display());
        None
    }

    fn of(path: &Path, device: Device, proxy: &Proxy) -> Restarts {
        Restarts {
            path: path.to_owned(),
            device,
            tree: Client::new(proxy.clone(), MAJORITY_TIMEOUT),
            runtime: Handle::current(),
            mounted: Instant::now(),
            repaired: None,
            predecessors: Predecessors::of(path, device),
            killed: BTreeMap::new(),
            warned: BTreeSet::new(),
            stopping: Vec::new(),
        }
    }

    /// Kill what was hit, and return each workload once. Blocks. Reads no file while there is nothing to do.
    pub fn check(&mut self, fenced: &[FencedProcess]) -> Vec<HitProgram> {
        self.start_services();
        let Some(repaired) = self.repaired() else { return Vec::new() };
        self.killed.retain(|workload, killed| workload.began().is_some_and(|began| began <= *killed));
        let is_search_due = self.predecessors.is_search_due();
        let workload_of = |process: &FencedProcess| Some((Workload::of_process(process.pid)?, process.program.harm));
        let has_fenced = fenced.iter().any(|process| workload_of(process).is_some());
        if !(is_search_due || has_fenced) || !self.has_majority() {
            return Vec::new();
        }
        // Only now, because a workload may have been restarted during the wait for the majority.
        let mut hit = if is_search_due { self.search(repaired) } else { BTreeMap::new() };
        hit.extend(fenced.iter().filter_map(workload_of));
        hit.into_iter().filter_map(|(workload, harm)| self.kill(workload, harm)).collect()
    }

    fn repaired(&mut self) -> Option<Duration> {
        if self.repaired.is_none() && (self.are_binds_back() || self.mounted.elapsed() >= BIND_TIMEOUT) {
            self.repaired = Some(since_boot());
        }
        self.repaired
    }

    fn are_binds_back(&self) -> bool {
        let mut binds = fstab::lines();
        binds.retain(|line| line.is_bind() && line.source.starts_with(&self.path));
        binds.iter().all(|bind| match mounted_at(&bind.target).filter(MountEntry::is_ours) {
            Some(mount) => mount.device_numbers() == Some(self.device),
            None => bind.has("noauto") || bind.has("x-systemd.automount"),
        })
    }

    fn has_majority(&self) -> bool {
        let answer = async { tokio::time::timeout(MAJORITY_TIMEOUT, self.tree.ask(ask::resolve(b"/"))).await };
        matches!(self.runtime.block_on(answer), Ok(Ok(_)))
    }

    /// The workloads that hold a dead predecessor since before the repair.
    fn search(&mut self, repaired: Duration) -> BTreeMap<Workload, Harm> {
        let mut search = Search::for_devices(self.predecessors.take_for_search(&self.path), self.device);
        let mut hit = BTreeMap::new();
        let warned = std::mem::take(&mut self.warned);
        for workload in Workload::all() {
            if !workload.processes().into_iter().any(|pid| search.is_hit(pid)) {
                continue;
            }
            let Some(began) = workload.began() else { continue };
            if began <= repaired {
                hit.insert(workload, Harm::DeadMount);
                continue;
            }
            if !warned.contains(&workload) {
                tracing::warn!(
                    "{workload} uses a dead mount of {}, although it began after the new mount; another restart would \
                     not help. Mount the source of its volume again, and restart it",
                    self.path.display()
                );
            }
            self.warned.insert(workload);
        }
        hit
    }

    /// `None`: it was killed before and is still ending, or cannot be killed.
    fn kill(&mut self, workload: Workload, harm: Harm) -> Option<HitProgram> {
        let name = workload.to_string();
        let is_new = self.killed.insert(workload.clone(), since_boot()).is_none();
        let service = workload.unit().filter(|_| is_new && manager::has_systemd()).map(KilledService::before_kill);
        if let Err(why) = workload.kill() {
            if is_new {
                tracing::warn!("cannot kill {name}: {why}; restart it, because it {}", harm.describe());
            }
            return None;
        }
        self.stopping.extend(service);
        if is_new {
            tracing::warn!("killed {name}, so that it starts anew: it {}", harm.describe());
        }
        is_new.then_some(HitProgram { name, harm })
    }

    fn start_services(&mut self) {
        let killed = &self.killed;
        self.stopping.retain(|service| {
            let unit = &service.unit;
            let has_processes = killed.keys().any(|workload| workload.unit() == Some(unit));
            let started = if has_processes { Ok(false) } else { service.start() };
            let why = match started {
                Ok(true) => return false,
                Ok(false) if Instant::now() < service.deadline => return true,
                Ok(false) => "it has not stopped".into(),
                Err(why) => why.message,
            };
            tracing::warn!("cannot start {unit} again: {why}; see `systemctl status {unit}`");
            false
        });
    }
}

/// After a kill, systemd leaves down what a power failure would not: a service without `Restart=`, and the units that
/// are bound to it.
struct KilledService {
    unit: String,
    /// Those that ran before the kill.
    dependents: Vec<String>,
    deadline: Instant,
}

impl KilledService {
    fn before_kill(unit: &str) -> KilledService {
        // The kill matters more than the dependents, so it does not need an answer.
        let running = units::running_with_dependents(vec![unit.into()]).unwrap_or_default();
        let dependents = running.into_iter().map(|other| other.name).filter(|name| name != unit).collect();
        KilledService { unit: unit.into(), dependents, deadline: Instant::now() + SERVICE_TIMEOUT }
    }

    /// `false`: the service is still stopping, so call again later.
    fn start(&self) -> ExitResult<bool> {
        if !manager::start_after_kill(&self.unit)? {
            return Ok(false);
        }
        self.dependents.iter().try_for_each(|name| units::begin_anew(name))?;
        Ok(true)
    }
}

/// The earlier mounts at this path, and when to search for their users.
struct Predecessors {
    /// After a lazy unmount, a mount continues while it is used. It may still be killed.
    running: BTreeSet<Device>,
    /// Dead, or gone.
    ended: BTreeSet<Device>,
    /// A search can miss a process that is just starting. So it is repeated, ever more seldom.
    next_search: Instant,
    delay: Duration,
}

impl Predecessors {
    fn of(path: &Path, own: Device) -> Predecessors {
        let running = recorded_at(path).filter(|device| *device != own).collect();
        Predecessors { running, ended: BTreeSet::new(), next_search: Instant::now(), delay: SEARCH_DELAY_MIN }
    }

    fn is_search_due(&mut self) -> bool {
        if !self.running.is_empty() {
            let announced = announced_devices();
            for device in self.running.extract_if(.., |device| !announced.contains(device)) {
                self.ended.insert(device);
                self.next_search = Instant::now();
                self.delay = SEARCH_DELAY_MIN;
            }
        }
        !self.ended.is_empty() && Instant::now() >= self.next_search
    }

    /// The devices to search for. Plans the next search.
    fn take_for_search(&mut self, path: &Path) -> BTreeSet<Device> {
        // A mount at another path may have got the device of a predecessor that is gone.
        self.ended = recorded_at(path).filter(|device| self.ended.contains(device)).collect();
        self.next_search = Instant::now() + self.delay;
        self.delay *= 2;
        self.ended.clone()
    }
}

fn recorded_at(path: &Path) -> impl Iterator<Item = Device> {
    dead_mounts::records().into_iter().filter(move |(_, point)| point == path).map(|(device, _)| device)
}
