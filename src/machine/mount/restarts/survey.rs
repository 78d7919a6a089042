//! Finds the users of a mount, and their states. The kernel says what runs and what it sees; the engines and systemd
//! say why the rest does not run. Nothing here sends a request to a live mount.

use super::memory::Records;
use super::rules::{Fault, Policy, Record, State};
use super::subject::{Key, Subject};
use crate::fs::{Harm, Ino};
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::host::engines::{Container, Engine};
use crate::machine::host::fstab::FstabLine;
use crate::machine::host::mount_table::{Device, LocalView, Table};
use crate::machine::host::workloads::{self, Workload};
use crate::machine::host::{containers, manager, swarm, units};
use crate::machine::mount::dead_mounts::Search;
use crate::proxy::since_boot;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

/// After this time, Docker too counts a start as successful.
const YOUTH: Duration = Duration::from_secs(10);
/// A successor may run on another machine, where this mount cannot see it. So its absence is reported only for so long.
const SUCCESSOR_TIME: Duration = Duration::from_secs(60 * 60);
/// Those of a success, SIGINT, SIGKILL and SIGTERM.
const EXIT_CODES_OF_STOP: [i64; 4] = [0, 130, 137, 143];

pub struct Survey<'a> {
    pub path: &'a Path,
    pub device: Device,
    /// Those of all mounts that were at this path, including the live one.
    pub devices: BTreeSet<Device>,
    pub binds: &'a [FstabLine],
    /// From when on a new container gets the live mount, as time since the boot.
    pub repaired: Duration,
    pub is_settling: bool,
    pub fenced: BTreeMap<Workload, Harm>,
    pub is_deleted: &'a dyn Fn(Ino) -> bool,
    pub records: &'a Records,
    /// The containers that keelfs has ended and not yet started, each with its name and the time.
    pub owed: &'a BTreeMap<Key, (String, Instant)>,
}

/// What the engines have answered.
#[derive(Default)]
struct Inventory {
    engines: Vec<Engine>,
    containers: Vec<Container>,
    failure: Option<ExitError>,
}

impl Inventory {
    fn take() -> Inventory {
        let mut inventory = Inventory::default();
        for engine in Engine::ALL {
            match engine.containers() {
                Ok(Some(containers)) => {
                    inventory.engines.push(engine);
                    inventory.containers.extend(containers);
                }
                Ok(None) => {}
                Err(why) => inventory.failure = Some(why),
            }
        }
        inventory
    }
}

impl Survey<'_> {
    /// Also returns why some subjects may be missing.
    pub fn subjects(&self) -> (Vec<Subject>, Option<ExitError>) {
        // In this order, so that the engines know each of their workloads.
        let workloads = Workload::all();
        let inventory = Inventory::take();
        let mut search = Search::for_devices(self.devices.clone(), self.device);
        let mut subjects = Vec::new();
        subjects.extend(workloads.iter().filter_map(|workload| self.running(workload, &inventory, &mut search)));
        let runs = |id: &str| workloads.iter().any(|workload| workload.container_id() == Some(id));
        let others = inventory.containers.iter().filter(|container| !runs(&container.id));
        subjects.extend(others.filter_map(|container| self.not_running(container)));
        let failure_of_units = self.add_units(&mut subjects).err();
        for (key, record) in self.records {
            if subjects.iter().all(|subject| subject.key != *key) {
                let state = self.state_of_missing(key, *record, &inventory, failure_of_units.is_none());
                let Some(state) = state else { continue };
                let mut subject = Subject::new(key.clone(), state, None, None);
                if let Some((name, _)) = self.owed.get(key) {
                    subject.name = format!("the deleted container {name}");
                }
                subjects.push(subject);
            }
        }
        (subjects, inventory.failure.or(failure_of_units))
    }

    /// `None`: it does not use the mount.
    fn running(&self, workload: &Workload, inventory: &Inventory, search: &mut Search) -> Option<Subject> {
        let (pid, began) = (workload.main_process()?, workload.began()?);
        let table = workloads::table_of(pid);
        let mounts = table.0.iter().filter(|mount| mount.is_ours() && self.devices.contains(&mount.device));
        let volumes: BTreeSet<_> = mounts.map(|mount| mount.root.to_string_lossy()).collect();
        let volumes = Vec::from_iter(volumes).join(", ");
        let container = inventory.containers.iter().find(|container| workload.container_id() == Some(&container.id));
        let is_provider = |other: &&Container| container.is_some_and(|own| own.joins(other)) && self.is_user(other);
        let providers: Vec<_> = inventory.containers.iter().filter(is_provider).collect();
        let key = self.key_of(workload, container).unwrap_or(Key::Volumes(volumes.clone()));

        let is_stranded = container.is_some_and(|own| providers.iter().any(|provider| own.is_left_by(provider)));
        let fault = self.fault_of(workload, &key, &table, search).or(is_stranded.then_some(Fault::Namespace));
        let state = match fault {
            None if volumes.is_empty() && providers.is_empty() && workload.unit().is_none() => return None,
            _ if container.is_some_and(|container| !container.runs()) => State::Changing,
            Some(fault) => State::Faulty(fault),
            None if workload.is_paused() => return None,
            None if workloads::volume_inodes(pid, self.device).into_iter().any(self.is_deleted) => {
                State::Faulty(Fault::DeletedVolume)
            }
            None if since_boot() >= began + YOUTH => State::Works,
            // While a container starts, it still has the mounts of the host.
            None if matches!(key, Key::Volumes(_)) && !self.records.contains_key(&key) => return None,
            None => State::Young,
        };
        let mut subject = Subject::new(key, state, Some(workload.clone()), container.cloned());
        // Only its engine knows whether a container is exempt.
        let lacks_answer = inventory.failure.is_some() || matches!(subject.key, Key::Container(..));
        subject.may_end &= container.is_some() || workload.unit().is_some() || !lacks_answer;
        Some(subject)
    }

    /// `None`: only its volumes outlast a restart.
    fn key_of(&self, workload: &Workload, container: Option<&Container>) -> Option<Key> {
        let is_own = |key: &&Key| matches!(key, Key::Container(_, id) if workload.container_id() == Some(id));
        match (container, workload.unit()) {
            (Some(container), _) => key_of(container),
            (None, Some(unit)) => Some(Key::Unit(unit.into())),
            // With `live-restore`, containers outlive Docker.
            (None, None) if manager::has_systemd() && workload.is_of_docker() => {
                Some(Key::Container(Engine::Docker, workload.container_id()?.into()))
            }
            (None, None) => self.records.keys().find(is_own).cloned(),
        }
    }

    fn fault_of(&self, workload: &Workload, key: &Key, table: &Table, search: &mut Search) -> Option<Fault> {
        if let Some(harm) = self.fenced.get(workload) {
            return Some(Fault::Loss(*harm));
        }
        let is_older = workload.began()? <= self.repaired;
        let local_view = table.local_view(self.device);
        // Without recursion, a bind of a directory above the mount never shows the mount.
        let is_blind = local_view == Some(LocalView::Inside) || (local_view.is_some() && is_older);
        let has_wrong_volume = is_blind || search.has_dead_volume(workload.main_process()?);
        // The files of all processes take long to read.
        let is_suspect = has_wrong_volume || self.is_settling || self.records.get(key) == Some(&Record::Awaited);
        let mut hit = if is_suspect { workload.processes() } else { Vec::new() };
        hit.retain(|pid| search.is_hit(*pid));
        if !has_wrong_volume && hit.is_empty() {
            None
        } else if !is_older {
            Some(Fault::LastingVolume)
        } else if hit.iter().any(|pid| search.has_dead_open_file(*pid)) {
            Some(Fault::Loss(Harm::DeadMount))
        } else {
            Some(Fault::Volume)
        }
    }

    /// The sources matter if the last mount was of a release that kept no records.
    fn is_user(&self, container: &Container) -> bool {
        let mut points = self.binds.iter().map(|bind| &*bind.target).chain([self.path]);
        key_of(container).is_some_and(|key| self.records.contains_key(&key))
            || (container.status != "created" && points.any(|point| container.has_source_in(point)))
    }

    fn not_running(&self, container: &Container) -> Option<Subject> {
        let key = key_of(container).filter(|key| matches!(key, Key::Container(..)) && self.is_user(container))?;
        let record = self.records.get(&key).copied();
        let has_booted = record == Some(Record::BeforeBoot);
        let state = match &*container.status {
            // Without cgroup v2, or if it contains a node or a mount, a running container is no workload.
            "running" | "paused" => State::Unknown,
            // A job that repeats.
            "restarting" if container.exit_code == 0 => State::Works,
            "restarting" | "stopping" | "removing" => State::Changing,
            // The last stop may have been that of keelfs.
            _ if record == Some(Record::GivenUp) => State::Crashed,
            _ if record == Some(Record::Awaited) && container.has_missed_restart => State::NotStarted,
            _ if container.may_have_lacked_volume && !container.is_stopped_by_user => State::NotStarted,
            _ if container.has_error => State::Crashed,
            // Docker applies the restart policies at boot. Podman does not, and forgets who has stopped a container.
            _ if has_booted && container.engine == Engine::Podman => State::Crashed,
            _ if has_booted => State::Stopped,
            _ if container.is_stopped_by_user || EXIT_CODES_OF_STOP.contains(&container.exit_code) => State::Stopped,
            _ => State::Crashed,
        };
        Some(Subject::new(key, state, None, Some(container.clone())))
    }

    /// Add the units that do not run, in place of the processes that they have left.
    fn add_units(&self, subjects: &mut Vec<Subject>) -> ExitResult {
        if !manager::has_systemd() {
            return Ok(());
        }
        let mut names = BTreeSet::from_iter(containers::units());
        for bind in self.binds {
            names.insert(manager::mount_unit(&bind.target)?);
        }
        let keys = self.records.keys().chain(subjects.iter().map(|subject| &subject.key));
        names.extend(keys.filter_map(|key| if let Key::Unit(name) = key { Some(name.clone()) } else { None }));
        let has_any_failed = units::has_any_failed();
        for unit in units::show(&Vec::from_iter(names))? {
            let key = Key::Unit(unit.name.clone());
            // If a unit that it requires has failed, a job is inactive and has not begun.
            let policy =
                if unit.is_unfinished_job() && unit.state != "inactive" { Policy::Never } else { Policy::Restart };
            subjects.iter_mut().filter(|subject| subject.key == key).for_each(|subject| subject.policy = policy);
            let may_have_failed = has_any_failed || self.is_settling || self.records.contains_key(&key);
            let is_given_up = self.records.get(&key) == Some(&Record::GivenUp);
            let failed = || units::failed_with_required(&unit.name);
            let state = match &*unit.state {
                _ if unit.runs() && subjects.iter().any(|subject| subject.key == key) => continue,
                "activating" if unit.repeats_after_success => State::Works,
                "activating" | "deactivating" => State::Changing,
                "failed" if is_given_up => State::Failed,
                "inactive" if is_given_up && failed()?.is_empty() => State::Reset,
                "failed" | "inactive" if may_have_failed && units::is_down_against_orders(&unit)? => State::Failed,
                _ => State::Stopped,
            };
            let repeats_job = state == State::Failed && unit.is_job && failed()?.iter().any(|other| other.is_job);
            let policy = if repeats_job { Policy::Never } else { policy };
            subjects.retain(|subject| subject.key != key);
            subjects.push(Subject { policy, ..Subject::new(key, state, None, None) });
        }
        Ok(())
    }

    /// `None`: forget it.
    fn state_of_missing(&self, key: &Key, record: Record, inventory: &Inventory, has_units: bool) -> Option<State> {
        let is_recent = since_boot().saturating_sub(self.repaired) < SUCCESSOR_TIME;
        match key {
            Key::Unit(_) => (!has_units).then_some(State::Unknown),
            Key::Container(engine, _) if !inventory.engines.contains(engine) => Some(State::Unknown),
            // It is paused, or has started or ended during this survey.
            Key::Container(_, id) if inventory.containers.iter().any(|known| known.id == *id) => Some(State::Unknown),
            // An unknown supervisor may have deleted it because keelfs ended it.
            Key::Container(..) => {
                let (name, ended) = self.owed.get(key)?;
                let has_successor = inventory.containers.iter().any(|container| container.name == *name);
                (!has_successor && ended.elapsed() < SUCCESSOR_TIME).then_some(State::Crashed)
            }
            _ if record == Record::Runs => None,
            Key::SwarmService(_) if !inventory.engines.contains(&Engine::Docker) => Some(State::Unknown),
            Key::SwarmService(service) => swarm::lacks_tasks(service).unwrap_or(is_recent).then_some(State::Crashed),
            Key::Volumes(_) => is_recent.then_some(State::Crashed),
        }
    }
}

fn key_of(container: &Container) -> Option<Key> {
    match container {
        Container { unit: Some(unit), .. } => Some(Key::Unit(unit.clone())),
        Container { swarm_service: Some(service), .. } => Some(Key::SwarmService(service.clone())),
        Container { is_supervised: true, .. } | Container { is_deleted_by_stop: true, .. } => None,
        _ => Some(Key::Container(container.engine, container.id.clone())),
    }
}
