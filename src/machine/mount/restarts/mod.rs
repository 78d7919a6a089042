//! Keeps the containers and listed services of a mount running, and on the live mount. Fencing is what makes a loss
//! safe; this only cures it.
//!
//! One loop compares what should run (`memory`) with what does (`survey`), decides (`rules`), and acts (`subject`). No
//! action counts as successful: a subject is reported until a later check has seen it work.
//!
//! Nothing is ended before a new start can succeed: a majority must answer, and the bind mounts must be back. Dead
//! mounts at other paths are left to their own successors, which may have other options or no majority yet.

mod memory;
mod rules;
mod subject;
mod survey;
mod watched;

pub use watched::Findings;

use super::overlap::announced_devices;
use super::{dead_mounts, points};
use crate::fs::Harm;
use crate::fuse::Fences;
use crate::fuse::table::{MountEntry, mounted_at};
use crate::machine::host::mount_table::Device;
use crate::machine::host::workloads::{self, Workload};
use crate::machine::host::{containers, engines, manager, mounts};
use crate::proxy::{Proxy, since_boot};
use memory::Records;
use parking_lot::Mutex;
use rules::{Action, Facts, Fault, Policy, Record, State};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use subject::{Ending, Key, Subject};
use survey::Survey;
use tokio::runtime::Handle;
use watched::Watched;

/// The time between two checks while something changes, and otherwise.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// How long the bind mounts of `/etc/fstab` may take to return. Their watcher needs a few seconds.
const BIND_TIMEOUT: Duration = Duration::from_secs(30);
/// For this long after a new mount or an outage, a failure still counts as its result.
const SETTLING_TIME: Duration = Duration::from_secs(15);

/// Run the loop for the mount that this process serves at `path`, until the result is dropped. Without the option
/// `restart`, the loop ends nothing, and runs only for the permanent mounts of a host for containers.
pub fn spawn(
    path: &Path,
    proxy: &Proxy,
    fences: Fences,
    restart: bool,
    is_in_our_namespace: bool,
) -> Arc<Mutex<Findings>> {
    let findings = Arc::default();
    let device = mounted_at(path).as_ref().and_then(MountEntry::device_numbers).filter(|_| is_in_our_namespace);
    let is_root = rustix::process::geteuid().is_root();
    let obstacles = [
        (!is_root, "only root can restart containers and services"),
        (!workloads::has_cgroups(), "cgroup v2 is not mounted"),
        (device.is_none(), "the mount is not in the namespace of its process"),
    ];
    if let Some((_, why)) = obstacles.iter().find(|(exists, _)| *exists && restart) {
        tracing::warn!("the option restart has no effect at {}: {why}", path.display());
    }
    if let Some(device) = device.filter(|_| is_root) {
        let (runtime, findings) = (Handle::current(), Arc::downgrade(&findings));
        let mount = Watched { path: path.into(), device, restart, proxy: proxy.clone(), runtime, fences, findings };
        std::thread::spawn(move || watch(&mount));
    }
    findings
}

fn watch(mount: &Watched) {
    if !(mount.restart || (containers::are_chosen() && points::is_permanent(&mount.path))) {
        return;
    }
    let mut restarts = Restarts::new(mount);
    let (mut checked, mut cgroups) = (Instant::now(), None);
    while mount.findings.strong_count() > 0 {
        // The number changes when a container or a service starts or ends.
        let former_cgroups = std::mem::replace(&mut cgroups, workloads::cgroup_count());
        let is_due = cgroups != former_cgroups || checked.elapsed() >= INTERVAL_MAX;
        if is_due || restarts.is_busy() || !mount.fenced().is_empty() {
            restarts.check();
            checked = Instant::now();
        }
        std::thread::sleep(INTERVAL_MIN);
    }
}

struct Restarts<'a> {
    mount: &'a Watched,
    records: Records,
    saved: Records,
    /// See [`Facts::starts`].
    starts: BTreeMap<Key, u32>,
    /// See [`Facts::had_policy`].
    with_policy: BTreeSet<Key>,
    /// With the key of a subject that is restarting.
    problems: BTreeSet<(Option<Key>, String)>,
    /// When each was ended, as time since the boot, while its processes still exist.
    ended: BTreeMap<Workload, Duration>,
    /// See [`Survey::owed`].
    owed: BTreeMap<Key, (String, Instant)>,
    /// The earlier mounts at this path whose process has ended.
    dead: BTreeSet<Device>,
    /// Since when the mount works. `None`: it waits for a majority.
    available: Option<Instant>,
    /// When the bind mounts were back, as time since the boot.
    repaired: Option<Duration>,
    /// The last check has ended or started something.
    has_acted: bool,
}

impl Restarts<'_> {
    fn new(mount: &Watched) -> Restarts<'_> {
        let records = memory::inherit(&mount.path);
        Restarts {
            mount,
            saved: records.clone(),
            records,
            starts: BTreeMap::new(),
            with_policy: BTreeSet::new(),
            problems: BTreeSet::new(),
            ended: BTreeMap::new(),
            owed: BTreeMap::new(),
            dead: BTreeSet::new(),
            available: None,
            repaired: None,
            has_acted: false,
        }
    }

    fn is_settling(&self) -> bool {
        self.repaired.is_none() || self.available.is_none_or(|since| since.elapsed() < SETTLING_TIME)
    }

    fn is_busy(&self) -> bool {
        self.has_acted || self.is_settling()
    }

    fn check(&mut self) {
        if mounts::is_remounting() {
            // It has made sure that no container of another supervisor runs.
            self.records.retain(|key, _| !matches!(key, Key::Volumes(_)));
            return;
        }
        if self.available.is_none() && !self.mount.has_majority() {
            return;
        }
        let available = *self.available.get_or_insert_with(Instant::now);
        let binds = self.mount.binds();
        if binds.iter().all(|bind| self.mount.is_mounted_at(&bind.target)) || available.elapsed() >= BIND_TIMEOUT {
            self.repaired.get_or_insert_with(since_boot);
        }
        let devices = self.note_dead_mounts();
        let deadline = Instant::now() + INTERVAL_MAX;
        let survey = Survey {
            path: &self.mount.path,
            device: self.mount.device,
            devices,
            binds: &binds,
            repaired: self.repaired.unwrap_or(Duration::MAX),
            is_settling: self.is_settling(),
            fenced: self.mount.fenced(),
            is_deleted: &|ino| self.mount.is_deleted(ino, deadline),
            records: &self.records,
            owed: &self.owed,
        };
        let (subjects, failure) = survey.subjects();
        let (plan, records) = self.decide(subjects, survey.is_settling);
        self.has_acted = plan.iter().any(|(_, action)| *action > Action::Report);
        if (self.has_acted || records != self.records) && !self.may_proceed() {
            return;
        }
        self.records = records;
        let with_policy = plan.iter().filter(|(subject, _)| matches!(subject.policy, Policy::Restart | Policy::Exempt));
        self.with_policy = with_policy.map(|(subject, _)| subject.key.clone()).collect();
        self.starts.retain(|key, _| self.records.get(key).is_some_and(|record| *record != Record::Runs));
        self.owed.retain(|key, _| self.records.get(key) == Some(&Record::Ended));
        self.report(&plan, failure.map(|why| why.message));
        self.end_all(&plan);
        self.start_all(&plan);
        self.save();
    }

    /// Returns the devices of all mounts that were at this path. After a lazy unmount, an earlier mount may end later.
    fn note_dead_mounts(&mut self) -> BTreeSet<Device> {
        let mut devices = dead_mounts::recorded_at(&self.mount.path);
        devices.remove(&self.mount.device);
        let dead = &devices - &announced_devices();
        if !dead.is_subset(&self.dead) {
            self.available = Some(Instant::now());
        }
        self.dead = dead;
        devices.insert(self.mount.device);
        devices
    }

    fn decide(&self, mut subjects: Vec<Subject>, is_settling: bool) -> (Vec<(Subject, Action)>, Records) {
        if !self.mount.is_mounted_at(&self.mount.path) {
            // After a lazy unmount, only the programs that this mount has fenced remain its task.
            subjects.retain(|subject| {
                matches!(subject.state, State::Faulty(Fault::Loss(Harm::LostLock | Harm::LostChanges)))
                    || self.records.get(&subject.key) == Some(&Record::Ended)
            });
        }
        let (mut plan, mut records) = (Vec::new(), Records::new());
        for subject in subjects {
            let (action, record) = rules::decide(Facts {
                state: subject.state,
                policy: subject.policy,
                had_policy: self.with_policy.contains(&subject.key),
                record: self.records.get(&subject.key).copied(),
                may_end: subject.may_end && self.mount.restart && self.repaired.is_some(),
                starts: self.starts.get(&subject.key).copied().unwrap_or(0),
                is_settling,
            });
            records.extend(record.map(|record| (subject.key.clone(), record)));
            plan.push((subject, action));
        }
        (plan, records)
    }

    /// What ends in a shutdown, a remount or an outage must be neither started nor forgotten. The cluster is asked only
    /// now, because a question keeps the lease of an idle mount alive.
    fn may_proceed(&mut self) -> bool {
        if mounts::is_remounting() || manager::is_shutting_down().unwrap_or(false) {
            return false;
        }
        if self.mount.has_majority() {
            return true;
        }
        self.available = None;
        self.starts.clear();
        for (key, record) in &mut self.records {
            if matches!(key, Key::Unit(_) | Key::Container(..)) && *record == Record::Runs {
                *record = Record::Awaited;
            }
        }
        false
    }

    fn report(&mut self, plan: &[(Subject, Action)], failure: Option<String>) {
        let mut problems = BTreeSet::new();
        for (subject, action) in plan {
            let key = Some(subject.key.clone());
            if *action == Action::KeepReport {
                problems.extend(self.problems.iter().filter(|(known, _)| *known == key).cloned());
            } else if *action >= Action::Report {
                problems.insert((key.filter(|_| subject.state == State::Changing), subject.problem(*action)));
            }
        }
        problems.extend(failure.map(|why| (None, format!("some containers or services cannot be checked; {why}"))));
        for (_, problem) in problems.difference(&self.problems) {
            tracing::warn!("{problem}");
        }
        self.problems = problems;
        self.mount.tell(|findings| findings.problems = self.problems.iter().map(|(_, text)| text.clone()).collect());
    }

    fn end_all(&mut self, plan: &[(Subject, Action)]) {
        self.ended.retain(|workload, ended| workload.began().is_some_and(|began| began <= *ended));
        let is_new = |subject: &Subject| subject.workload.as_ref().is_some_and(|own| !self.ended.contains_key(own));
        let due: Vec<_> = plan.iter().filter(|(subject, action)| *action >= Action::Stop && is_new(subject)).collect();
        // Beforehand, because this process may be killed meanwhile.
        let containers = due.iter().map(|(subject, _)| &subject.key).filter(|key| matches!(key, Key::Container(..)));
        self.records.extend(containers.map(|key| (key.clone(), Record::Ended)));
        self.save();
        let begun = since_boot();
        let outcomes = engines::in_parallel(&due, |(subject, action)| subject.end(*action));
        for ((subject, action), outcome) in due.into_iter().zip(outcomes) {
            match outcome {
                Ok(Ending::ByOwner) => _ = self.records.remove(&subject.key),
                Ok(ending) => {
                    self.mount.note_restart(subject, *action);
                    self.ended.extend(subject.workload.clone().map(|workload| (workload, begun)));
                    if ending == Ending::Restarted {
                        self.records.insert(subject.key.clone(), Record::Awaited);
                    } else if let Ending::WithJobs(jobs) = ending {
                        self.records.extend(jobs.into_iter().map(|job| (Key::Unit(job), Record::GivenUp)));
                    } else if let Some(container) = subject.container.as_ref().filter(|own| own.has_restart_policy) {
                        self.owed.insert(subject.key.clone(), (container.name.clone(), Instant::now()));
                    }
                }
                // Something else has ended it.
                Err(_) if subject.workload.as_ref().and_then(Workload::began).is_none() => {
                    self.records.insert(subject.key.clone(), Record::Awaited);
                }
                Err(why) => tracing::warn!("cannot end {}: {why}", subject.name),
            }
        }
    }

    fn start_all(&mut self, plan: &[(Subject, Action)]) {
        let is_bind = |subject: &Subject| matches!(&subject.key, Key::Unit(name) if name.ends_with(".mount"));
        let due = plan.iter().filter(|(_, action)| *action == Action::Start).map(|(subject, _)| subject);
        let mut due: Vec<_> = due.filter(|subject| self.repaired.is_some() || is_bind(subject)).collect();
        due.sort_by_key(|subject| subject.container.as_ref().map(engines::Container::start_order));
        for subject in due {
            tracing::warn!("starting {}", subject.name);
            *self.starts.entry(subject.key.clone()).or_default() += 1;
            match subject.start() {
                Ok(()) => _ = self.records.insert(subject.key.clone(), Record::Awaited),
                Err(why) => tracing::warn!("{why}"),
            }
        }
    }

    fn save(&mut self) {
        if self.records == self.saved || !self.mount.is_mounted_at(&self.mount.path) {
            return;
        }
        if let Err(why) = memory::save(&self.mount.path, &self.records) {
            tracing::warn!("cannot write to {}: {why}; the next mount may overlook a container", memory::DIRECTORY);
        }
        self.saved = self.records.clone();
    }
}
