//! Finds the *subjects* of a mount, the containers and services that use it, and the state of each. The mount does that
//! in each of its periodic *checks*, to restart the subjects that a dead mount or a lost lock has broken.
//!
//! No single source knows all subjects, so there are four steps:
//!
//! 1. The kernel shows the *workloads*, the containers and services that have processes, and which mounts they see. For
//!    example, a container is faulty if its table of mounts has the device of a dead mount.
//! 2. The *engines*, Docker and Podman, say why their other containers do not run.
//! 3. systemd says the same about units.
//! 4. A subject that was not found so far, but has a *history* from earlier checks, is missing.
//!
//! Nothing here sends a request to a live mount.

use super::history_file::Histories;
use super::rules::{Fault, History, Policy, SubjectState};
use super::subject::{Subject, SubjectKey};
use crate::fs::{Harm, Ino};
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::host::engines::{Container, Engine};
use crate::machine::host::fstab::FstabLine;
use crate::machine::host::mount_table::{Device, LocalView, MountTable};
use crate::machine::host::units::{self, Unit};
use crate::machine::host::workloads::{self, Workload};
use crate::machine::host::{containers, manager, swarm};
use crate::machine::mount::dead_mounts::Search;
use crate::proxy::since_boot;
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

/// How long a subject must run to count as working. After this time, Docker too counts a start as successful.
const STABLE_TIME: Duration = Duration::from_secs(10);
/// How long a missing container is reported. Its successor may run on another machine, where this mount cannot see it.
const SUCCESSOR_TIME: Duration = Duration::from_secs(60 * 60);
/// The exit codes after an ordinary stop: those of a success, SIGINT, SIGKILL and SIGTERM.
const EXIT_CODES_OF_STOP: [i64; 4] = [0, 130, 137, 143];

/// Finds the subjects for one check. The fields are what the check knows about its mount.
pub struct Discovery<'a> {
    /// The mount point, and the device of the live mount.
    pub path: &'a Path,
    pub device: Device,
    /// The devices of all mounts that were at this path, including the live one.
    pub devices: BTreeSet<Device>,
    /// The lines of fstab that bind a directory of this mount elsewhere.
    pub binds: &'a [FstabLine],
    /// From when on a container that starts should get the live mount, as time since the boot. A new mount waits until
    /// all of `binds` show it, but only for a limited time. This is when that wait ended. `None`: it has not ended.
    pub binds_back_at: Option<Duration>,
    /// The mount is *settling*: it is new, or has just had an outage.
    pub is_settling: bool,
    /// The workloads with a process that the mount has fenced, and what each has lost.
    pub fenced: BTreeMap<Workload, Harm>,
    /// Asks the cluster whether an inode has been deleted.
    pub is_deleted: &'a dyn Fn(Ino) -> bool,
    pub histories: &'a Histories,
    /// The containers that keelfs has ended and not yet started.
    pub pending_starts: &'a BTreeMap<SubjectKey, PendingStart>,
}

/// A container that keelfs has ended, and must start again.
pub struct PendingStart {
    pub name: String,
    pub ended: Instant,
}

/// What the engines have answered.
#[derive(Default)]
struct Inventory {
    /// The engines that run, and have answered.
    engines: Vec<Engine>,
    containers: Vec<Container>,
    /// Why an engine has not answered.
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
                // The engine does not run.
                Ok(None) => {}
                Err(why) => inventory.failure = Some(why),
            }
        }
        inventory
    }
}

impl Discovery<'_> {
    /// Returns the subjects. If an engine or systemd has not answered, some may be lacking, and its error is returned
    /// too.
    pub fn subjects(&self) -> (Vec<Subject>, Option<ExitError>) {
        // List the workloads before asking the engines, so that the engines know even a container that has just
        // started.
        let workloads = Workload::all();
        let inventory = Inventory::take();

        let mut search = Search::for_devices(self.devices.clone(), self.device);
        let mut subjects = Vec::new();
        for workload in &workloads {
            subjects.extend(self.running(workload, &inventory, &mut search));
        }

        let runs = |id: &str| workloads.iter().any(|workload| workload.container_id() == Some(id));
        let others = inventory.containers.iter().filter(|container| !runs(&container.id));
        subjects.extend(others.filter_map(|container| self.not_running(container)));

        let failure_of_units = self.add_units(&mut subjects).err();
        let are_units_known = failure_of_units.is_none();
        self.add_missing(&mut subjects, &inventory, are_units_known);
        (subjects, inventory.failure.or(failure_of_units))
    }

    /// The subject for a workload that has processes. `None`: it does not use the mount, or its state is not clear yet.
    fn running(&self, workload: &Workload, inventory: &Inventory, search: &mut Search) -> Option<Subject> {
        let pid = workload.main_process()?;
        let began = workload.began()?;
        let table = workloads::table_of(pid);
        let volumes = self.volumes_in(&table);
        let container = inventory.containers.iter().find(|container| workload.container_id() == Some(&container.id));
        let key = self.key_of(workload, container).unwrap_or(SubjectKey::Volumes(volumes.clone()));

        // A container also depends on the mount if it shares a namespace, such as the network, of a container that uses
        // the mount: its *provider*. When the provider restarts, the container is left behind in the old namespace.
        let is_provider = |other: &&Container| container.is_some_and(|own| own.joins(other)) && self.is_user(other);
        let providers: Vec<_> = inventory.containers.iter().filter(is_provider).collect();
        let has_old_namespace = container.is_some_and(|own| providers.iter().any(|provider| own.is_left_by(provider)));
        // A service needs no volume to count as a user. It is a workload only because the administrator has listed it
        // in `/etc/keelfs/containers`.
        let may_use_mount = !volumes.is_empty() || !providers.is_empty() || workload.unit().is_some();

        let fault = self.fault_of(workload, &key, &table, search).or(has_old_namespace.then_some(Fault::Namespace));
        let state = match fault {
            None if !may_use_mount => return None,
            // The container has processes, but its engine does not call it running: it is starting or stopping.
            _ if container.is_some_and(|container| !container.runs()) => SubjectState::Changing,
            Some(fault) => SubjectState::Faulty(fault),
            None if workload.is_paused() => return None,
            None if self.has_deleted_volume(pid) => SubjectState::Faulty(Fault::DeletedVolume),
            None if since_boot() >= began + STABLE_TIME => SubjectState::Works,
            // While a container starts, it still has the mounts of the host, which would pass for its volumes, and so
            // give it a wrong key. So a young container is ignored for now if its key is new and consists of volumes.
            None if matches!(key, SubjectKey::Volumes(_)) && !self.histories.contains_key(&key) => return None,
            None => SubjectState::Young,
        };
        let mut subject = Subject::new(key, state, Some(workload.clone()), container.cloned());

        // The owner can forbid restarts by a label, which only the engine knows. So a container whose engine has not
        // answered is never ended. But a container that no engine has listed may also belong to neither engine, as one
        // of Kubernetes may. It lacks an answer only if a request has failed, or if its key names an engine.
        let is_unlisted_container = container.is_none() && workload.unit().is_none();
        let lacks_answer = inventory.failure.is_some() || matches!(subject.key, SubjectKey::Container(..));
        if is_unlisted_container && lacks_answer {
            subject.may_end = false;
        }
        Some(subject)
    }

    /// The directories of the live mount and its predecessors that this table has, sorted and separated by commas.
    fn volumes_in(&self, table: &MountTable) -> String {
        let MountTable(entries) = table;
        let mounts = entries.iter().filter(|mount| mount.is_ours() && self.devices.contains(&mount.device));
        let directories: BTreeSet<_> = mounts.map(|mount| mount.root.to_string_lossy()).collect();
        Vec::from_iter(directories).join(", ")
    }

    fn has_deleted_volume(&self, pid: u32) -> bool {
        workloads::volume_inodes(pid, self.device).into_iter().any(self.is_deleted)
    }

    /// The key that identifies a running workload across restarts. `None`: only its volumes stay the same.
    fn key_of(&self, workload: &Workload, container: Option<&Container>) -> Option<SubjectKey> {
        let is_own =
            |key: &&SubjectKey| matches!(key, SubjectKey::Container(_, id) if workload.container_id() == Some(id));
        match (container, workload.unit()) {
            (Some(container), _) => key_of_container(container),
            (None, Some(unit)) => Some(SubjectKey::Unit(unit.into())),
            // No engine has listed the container. Docker may be down: with `live-restore`, its containers keep running.
            (None, None) if manager::has_systemd() && workload.is_of_docker() => {
                Some(SubjectKey::Container(Engine::Docker, workload.container_id()?.into()))
            }
            // An earlier check may have seen the container while its engine still answered.
            (None, None) => self.histories.keys().find(is_own).cloned(),
        }
    }

    /// What a running workload has lost, or wrongly sees in place of the live mount. `table` has its mounts.
    fn fault_of(
        &self,
        workload: &Workload,
        key: &SubjectKey,
        table: &MountTable,
        search: &mut Search,
    ) -> Option<Fault> {
        if let Some(harm) = self.fenced.get(workload) {
            return Some(Fault::Loss(*harm));
        }

        let began = workload.began()?;
        let is_older_than_mount = self.binds_back_at.is_none_or(|back_at| began <= back_at);
        // A workload may see the local directory under the mount point, and not the mount.
        let sees_local_directory = match table.local_view(self.device) {
            // Its volume is that local directory, or is in it.
            Some(LocalView::Inside) => true,
            // Its volume is a directory above the mount point, such as `/srv`. A workload that started before the mount
            // may have missed it, and a restart can help. One that started later lacks the mount because its volume
            // leaves out the mounts below `/srv`. That is how the owner has set it up, and no fault.
            Some(LocalView::Above) => is_older_than_mount,
            None => false,
        };
        let has_wrong_volume = sees_local_directory || search.has_dead_volume(workload.main_process()?);

        // Find the processes that hold a dead mount. Listing their files takes long, so do it only if there is a sign
        // of a dead mount: a wrong volume, a settling mount, or a workload that has not worked since a mount failed.
        let is_suspect = has_wrong_volume || self.is_settling || self.histories.get(key) == Some(&History::Awaited);
        let mut affected = if is_suspect { workload.processes() } else { Vec::new() };
        affected.retain(|pid| search.holds_dead_mount(*pid));

        if !has_wrong_volume && affected.is_empty() {
            None
        } else if !is_older_than_mount {
            // The workload has started after the mount, so another start would give it the same wrong volume.
            Some(Fault::LastingVolume)
        } else if affected.iter().any(|pid| search.has_dead_open_file(*pid)) {
            Some(Fault::Loss(Harm::DeadMount))
        } else {
            Some(Fault::Volume)
        }
    }

    /// Whether a container uses the mount: it has a history, or it has been started with a volume whose source is in
    /// the mount. The second test is needed because the previous mount may be of a release that kept no histories.
    fn is_user(&self, container: &Container) -> bool {
        let has_history = key_of_container(container).is_some_and(|key| self.histories.contains_key(&key));
        let was_ever_started = container.status != "created";
        let mut points = self.binds.iter().map(|bind| &*bind.target).chain([self.path]);
        has_history || (was_ever_started && points.any(|point| container.has_source_in(point)))
    }

    /// The subject for a container that has no workload. `None`: it does not use the mount, or is not one that its
    /// engine starts again.
    fn not_running(&self, container: &Container) -> Option<Subject> {
        let key = key_of_container(container)?;
        if !matches!(key, SubjectKey::Container(..)) || !self.is_user(container) {
            return None;
        }

        let history = self.histories.get(&key).copied();
        let ran_before_boot = history == Some(History::BeforeBoot);
        let state = match &*container.status {
            // The container runs, but is not listed as a workload: cgroup v2 is missing, or it contains a node or a
            // mount.
            "running" | "paused" => SubjectState::Unknown,
            // A job that its restart policy repeats after each success.
            "restarting" if container.exit_code == 0 => SubjectState::Works,
            "restarting" | "stopping" | "removing" => SubjectState::Changing,
            // keelfs has given up starting the container. keelfs itself may have stopped it before, so an orderly exit
            // does not show that the owner wants the container down.
            _ if history == Some(History::GivenUp) => SubjectState::Crashed,
            // Podman records no error if its restart fails. The mount is a likely cause only if the container is
            // awaited, which means that it ran when the mount failed.
            _ if history == Some(History::Awaited) && container.has_missed_restart => SubjectState::NotStarted,
            _ if container.may_have_lacked_volume && !container.is_stopped_by_user => SubjectState::NotStarted,
            _ if container.has_error => SubjectState::Crashed,
            // The container ran before the boot. Docker applies the restart policies at boot, so a container that it
            // has left down is meant to be down. Podman does not apply them, and forgets who has stopped a container.
            _ if ran_before_boot && container.engine == Engine::Podman => SubjectState::Crashed,
            _ if ran_before_boot => SubjectState::Stopped,
            _ if container.is_stopped_by_user || EXIT_CODES_OF_STOP.contains(&container.exit_code) => {
                SubjectState::Stopped
            }
            _ => SubjectState::Crashed,
        };
        Some(Subject::new(key, state, None, Some(container.clone())))
    }

    /// Sets the policy of the units among the subjects, and adds the units that do not run. A unit that does not run
    /// may have left processes, and so be a running subject already. That subject is replaced.
    fn add_units(&self, subjects: &mut Vec<Subject>) -> ExitResult {
        if !manager::has_systemd() {
            return Ok(());
        }
        let names = self.unit_names(subjects)?;
        let has_any_failed = units::has_any_failed();
        for unit in units::show(&names)? {
            let key = SubjectKey::Unit(unit.name.clone());
            // keelfs never repeats a job. But a job that stayed inactive, because a unit that it requires has failed,
            // has not begun, and may be started.
            let is_begun_job = unit.is_unfinished_job() && unit.state != "inactive";
            let mut policy = if is_begun_job { Policy::Never } else { Policy::Restart };
            for subject in subjects.iter_mut().filter(|subject| subject.key == key) {
                subject.policy = policy;
            }
            if unit.runs() && subjects.iter().any(|subject| subject.key == key) {
                continue;
            }

            let state = self.state_of_unit(&unit, &key, has_any_failed)?;
            // Starting a job also starts the units that it requires. That must not repeat a job that has failed:
            // neither this one, nor a required one. A daemon, in contrast, is started even if it requires such a job.
            if state == SubjectState::Failed && unit.is_job {
                let failed = units::failed_with_required(&unit.name)?;
                if failed.iter().any(|other| other.is_job) {
                    policy = Policy::Never;
                }
            }
            subjects.retain(|subject| subject.key != key);
            subjects.push(Subject { policy, ..Subject::new(key, state, None, None) });
        }
        Ok(())
    }

    /// The units to examine: those listed in `/etc/keelfs/containers`, those of the bind mounts, and those with a
    /// history or a subject.
    fn unit_names(&self, subjects: &[Subject]) -> ExitResult<Vec<String>> {
        let mut names = BTreeSet::from_iter(containers::units());
        for bind in self.binds {
            names.insert(manager::mount_unit(&bind.target)?);
        }
        for key in self.histories.keys().chain(subjects.iter().map(|subject| &subject.key)) {
            if let SubjectKey::Unit(name) = key {
                names.insert(name.clone());
            }
        }
        Ok(Vec::from_iter(names))
    }

    /// The state of a unit that is not a running subject. `has_any_failed`: some unit of the machine has failed.
    fn state_of_unit(&self, unit: &Unit, key: &SubjectKey, has_any_failed: bool) -> ExitResult<SubjectState> {
        // `is_down_against_orders` reads the journal, so it is called only if there is a sign of a failure.
        let may_have_failed = has_any_failed || self.is_settling || self.histories.contains_key(key);
        let is_given_up = self.histories.get(key) == Some(&History::GivenUp);
        Ok(match &*unit.state {
            "activating" if unit.repeats_after_success => SubjectState::Works,
            "activating" | "deactivating" => SubjectState::Changing,
            "failed" if is_given_up => SubjectState::Failed,
            // Neither the unit nor one that it requires is marked as failed any more, as after
            // `systemctl reset-failed`.
            "inactive" if is_given_up && units::failed_with_required(&unit.name)?.is_empty() => SubjectState::Reset,
            "failed" | "inactive" if may_have_failed && units::is_down_against_orders(unit)? => SubjectState::Failed,
            _ => SubjectState::Stopped,
        })
    }

    /// Adds the subjects that have a history, but were not found. `are_units_known`: systemd has answered.
    fn add_missing(&self, subjects: &mut Vec<Subject>, inventory: &Inventory, are_units_known: bool) {
        for (key, history) in self.histories {
            if subjects.iter().any(|subject| subject.key == *key) {
                continue;
            }
            let Some(state) = self.state_of_missing(key, *history, inventory, are_units_known) else { continue };
            let mut subject = Subject::new(key.clone(), state, None, None);
            if let Some(PendingStart { name, .. }) = self.pending_starts.get(key) {
                subject.name = format!("the deleted container {name}");
            }
            subjects.push(subject);
        }
    }

    /// The state of a subject that was not found. `None`: forget the subject.
    fn state_of_missing(
        &self,
        key: &SubjectKey,
        history: History,
        inventory: &Inventory,
        are_units_known: bool,
    ) -> Option<SubjectState> {
        // A container that vanished with the former mount is missed for `SUCCESSOR_TIME`. The histories have no times,
        // so that time counts from when the live mount became available.
        let is_mount_recent =
            self.binds_back_at.is_none_or(|back_at| since_boot().saturating_sub(back_at) < SUCCESSOR_TIME);
        match key {
            SubjectKey::Unit(_) => (!are_units_known).then_some(SubjectState::Unknown),
            SubjectKey::Container(engine, _) if !inventory.engines.contains(engine) => Some(SubjectState::Unknown),
            // The container is paused, or has started or ended during this check.
            SubjectKey::Container(_, id) if inventory.containers.iter().any(|known| known.id == *id) => {
                Some(SubjectState::Unknown)
            }
            // The container was deleted. Forget it, unless keelfs has just ended it: then an unknown supervisor may
            // have deleted it, and it counts as crashed until a successor with the same name appears.
            SubjectKey::Container(..) => {
                let PendingStart { name, ended } = self.pending_starts.get(key)?;
                let has_successor = inventory.containers.iter().any(|container| container.name == *name);
                (!has_successor && ended.elapsed() < SUCCESSOR_TIME).then_some(SubjectState::Crashed)
            }
            // The remaining keys are those of containers that their engine does not start again, such as tasks of
            // Swarm. Such a container may end at any time. One that ran on the former mount has inherited the history
            // `Awaited`. So `Runs` shows that the container has not vanished with that mount, and it is forgotten.
            _ if history == History::Runs => None,
            SubjectKey::SwarmService(_) if !inventory.engines.contains(&Engine::Docker) => Some(SubjectState::Unknown),
            SubjectKey::SwarmService(service) => {
                // Only a manager of Swarm can tell whether the service lacks tasks. A worker assumes so for a while.
                swarm::lacks_tasks(service).unwrap_or(is_mount_recent).then_some(SubjectState::Crashed)
            }
            SubjectKey::Volumes(_) => is_mount_recent.then_some(SubjectState::Crashed),
        }
    }
}

/// The key of a container that an engine has listed. `None`: only its volumes stay the same over a restart.
fn key_of_container(container: &Container) -> Option<SubjectKey> {
    match container {
        Container { unit: Some(unit), .. } => Some(SubjectKey::Unit(unit.clone())),
        Container { swarm_service: Some(service), .. } => Some(SubjectKey::SwarmService(service.clone())),
        Container { is_supervised: true, .. } | Container { is_deleted_by_stop: true, .. } => None,
        _ => Some(SubjectKey::Container(container.engine, container.id.clone())),
    }
}
