//! Keeps the containers and services that use a mount running, and on the live mount. Of the services, it handles only
//! those that are listed in `/etc/keelfs/containers`.
//!
//! For example, the process of a mount is killed, and the node mounts again. A database container still has the dead
//! mount as its volume, and its engine, Docker or Podman, sees no reason to restart it. The new mount finds that
//! container, kills it, and starts it again. The same happens to a container that the mount has fenced after it lost a
//! lock. Fencing is what makes such a loss safe; this module only gets the programs working again.
//!
//! Each such container or service is a *subject*, and its running processes are a *workload*. A thread of the mount's
//! process runs *the loop*, which repeats a *check* of four steps:
//!
//! 1. `discovery` finds the subjects, and their present states.
//! 2. `rules` decides on an action for each, from its state and its *history*: what earlier checks have seen and done.
//! 3. `subject` carries out the actions.
//! 4. `history_file` saves the histories for the next mount.
//!
//! Invariants:
//!
//! * An action is never assumed to have succeeded: `keelfs status` names a subject until a later check has found that
//!   the subject works.
//! * The loop ends a subject only when the subject could start again. For that, a majority must answer, and the bind
//!   mounts must be *back*: those that `/etc/fstab` makes from directories of the mount must show the new mount.
//! * The loop ignores dead mounts at other paths, and leaves them to the next mount at that path. That mount may have
//!   other options than this one, or no majority yet.

mod discovery;
mod history_file;
mod rules;
mod subject;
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
use discovery::{Discovery, PendingStart};
use history_file::Histories;
use parking_lot::Mutex;
use rules::{Action, Facts, Fault, History, Policy, SubjectState};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};
use subject::{EndOutcome, Subject, SubjectKey};
use tokio::runtime::Handle;
use watched::WatchedMount;

/// The time between two checks while something changes, and otherwise.
const INTERVAL_MIN: Duration = Duration::from_secs(2);
const INTERVAL_MAX: Duration = Duration::from_secs(10);
/// How long the loop waits until the bind mounts are back. `keelfs-remount.service` needs a few seconds to replace
/// them.
const BIND_TIMEOUT: Duration = Duration::from_secs(30);
/// A mount is *settling* for this long after its start or an outage. A subject that fails in this time counts as a
/// victim of that event.
const SETTLING_TIME: Duration = Duration::from_secs(15);

/// Start the loop for the mount that this process serves at `path`. The loop writes its problems and restarts to the
/// returned findings, and ends when the caller drops them.
///
/// Without the option `restart`, the loop stops and kills nothing, but still reports subjects, and starts those that
/// have failed for lack of the mount. It then runs only on a machine that was set up for containers, and only for a
/// mount that is made at each boot.
///
/// `is_in_our_namespace` is false if the mount was made in another mount namespace, as by `mount -N`. `path` then means
/// another place for this process, and the loop does not run.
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
    if restart && let Some((_, why)) = obstacles.iter().find(|(exists, _)| *exists) {
        tracing::warn!("the option restart has no effect at {}: {why}", path.display());
    }

    // Without cgroup v2, the loop still runs, but finds no workloads.
    if is_root && let Some(device) = device {
        let runtime = Handle::current();
        let findings = Arc::downgrade(&findings);
        let mount =
            WatchedMount { path: path.into(), device, restart, proxy: proxy.clone(), runtime, fences, findings };
        std::thread::spawn(move || watch(&mount));
    }
    findings
}

/// The loop, which runs until the mount has ended and has dropped its findings.
fn watch(mount: &WatchedMount) {
    let is_wanted = mount.restart || (containers::are_chosen() && points::is_permanent(&mount.path));
    if !is_wanted {
        return;
    }

    let mut restarts = Restarts::new(mount);
    let mut checked = Instant::now();
    let mut cgroups = None;
    while mount.findings.strong_count() > 0 {
        // The number of cgroups changes when a container or a service starts or ends.
        let former_cgroups = std::mem::replace(&mut cgroups, workloads::cgroup_count());
        let is_due = cgroups != former_cgroups || checked.elapsed() >= INTERVAL_MAX;
        if is_due || restarts.is_busy() || !mount.fenced().is_empty() {
            restarts.check();
            checked = Instant::now();
        }
        std::thread::sleep(INTERVAL_MIN);
    }
}

/// Something that `keelfs status` shows.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
struct Problem {
    /// The subject, if its engine or systemd is restarting it. In a crash loop, the subject runs briefly between the
    /// restarts. By this key, [`Action::KeepReport`] finds the problem and keeps it during that time.
    restarting: Option<SubjectKey>,
    text: String,
}

/// What the loop remembers from one check to the next.
struct Restarts<'a> {
    mount: &'a WatchedMount,
    histories: Histories,
    /// The histories as they were last written to the file.
    saved: Histories,
    /// How often the loop has started each subject since that subject last worked.
    starts: BTreeMap<SubjectKey, u32>,
    /// The subjects that had a restart policy at the last check. If one of them has none now, its owner has removed the
    /// policy, and wants the subject to stay down.
    with_policy: BTreeSet<SubjectKey>,
    /// The problems of the last check.
    problems: BTreeSet<Problem>,
    /// The workloads that the loop has ended, and whose processes still exist. The value is when the loop began to end
    /// the workload, as time since the boot.
    ended_workloads: BTreeMap<Workload, Duration>,
    /// The containers that the loop has ended, and not yet started.
    pending_starts: BTreeMap<SubjectKey, PendingStart>,
    /// The devices of the earlier mounts at this path whose process has ended.
    dead_devices: BTreeSet<Device>,
    /// When the settling time last began: at the majority's first answer after the start or an outage, or at the death
    /// of an earlier mount. There is no such time while the loop still waits for that answer.
    settling_began: Option<Instant>,
    /// When the bind mounts were back, or the wait for them ended, as time since the boot. `None`: not yet.
    binds_back_at: Option<Duration>,
    /// The last check has ended or started something.
    has_acted: bool,
}

impl Restarts<'_> {
    fn new(mount: &WatchedMount) -> Restarts<'_> {
        let histories = history_file::inherit(&mount.path);
        Restarts {
            mount,
            saved: histories.clone(),
            histories,
            starts: BTreeMap::new(),
            with_policy: BTreeSet::new(),
            problems: BTreeSet::new(),
            ended_workloads: BTreeMap::new(),
            pending_starts: BTreeMap::new(),
            dead_devices: BTreeSet::new(),
            settling_began: None,
            binds_back_at: None,
            has_acted: false,
        }
    }

    /// Whether no majority has answered since the start, or since the loop last found an outage.
    fn awaits_majority(&self) -> bool {
        self.settling_began.is_none()
    }

    /// Whether the mount is new, or has just had an outage.
    fn is_settling(&self) -> bool {
        self.binds_back_at.is_none() || self.settling_began.is_none_or(|began| began.elapsed() < SETTLING_TIME)
    }

    /// Whether the next check should follow soon.
    fn is_busy(&self) -> bool {
        self.has_acted || self.is_settling()
    }

    fn check(&mut self) {
        if mounts::is_remounting() {
            // `keelfs remount` stops and starts the subjects itself, so skip the check. It cannot start the containers
            // that are known only by their volumes, such as those of Kubernetes, and has made sure that none of them
            // runs. Forget their histories, or a later check could report these containers as crashed.
            self.histories.retain(|key, _| !matches!(key, SubjectKey::Volumes(_)));
            return;
        }

        // Wait for a majority, and note when the bind mounts are back.
        if self.awaits_majority() && !self.mount.has_majority() {
            return;
        }
        let settling_began = *self.settling_began.get_or_insert_with(Instant::now);
        let binds = self.mount.binds();
        let are_binds_back = binds.iter().all(|bind| self.mount.is_mounted_at(&bind.target));
        if are_binds_back || settling_began.elapsed() >= BIND_TIMEOUT {
            self.binds_back_at.get_or_insert_with(since_boot);
        }

        // Find the subjects, and decide.
        let devices = self.note_dead_mounts();
        let query_deadline = Instant::now() + INTERVAL_MAX;
        let discovery = Discovery {
            path: &self.mount.path,
            device: self.mount.device,
            devices,
            binds: &binds,
            binds_back_at: self.binds_back_at,
            is_settling: self.is_settling(),
            fenced: self.mount.fenced(),
            is_deleted: &|ino| self.mount.is_deleted(ino, query_deadline),
            histories: &self.histories,
            pending_starts: &self.pending_starts,
        };
        let (subjects, failure) = discovery.subjects();
        let (plan, histories) = self.decide(subjects, discovery.is_settling);
        self.has_acted = plan.iter().any(|(_, action)| action.starts_or_ends());
        if self.has_acted || histories != self.histories {
            let may_proceed = self.confirm_normal_operation();
            if !may_proceed {
                return;
            }
        }

        // Carry out the plan.
        self.remember(&plan, histories);
        self.report(&plan, failure.map(|why| why.message));
        self.end_all(&plan);
        self.start_all(&plan);
        self.save();
    }

    /// Adopts the new histories, and forgets the counts and pending starts that they make obsolete.
    fn remember(&mut self, plan: &[(Subject, Action)], histories: Histories) {
        self.histories = histories;
        // An exempt container has a restart policy too, although keelfs does not act on it.
        let with_policy = plan.iter().filter(|(subject, _)| matches!(subject.policy, Policy::Restart | Policy::Exempt));
        self.with_policy = with_policy.map(|(subject, _)| subject.key.clone()).collect();
        // The count of starts ends when a subject works again or is forgotten. A start is pending only as long as the
        // history says that the loop has ended the subject and must start it.
        self.starts.retain(|key, _| self.histories.get(key).is_some_and(|history| *history != History::Runs));
        self.pending_starts.retain(|key, _| self.histories.get(key) == Some(&History::Ended));
    }

    /// Notes which earlier mounts at this path are dead, and returns the devices of all mounts that were at this path,
    /// including the live one. After a lazy unmount, an earlier mount may run on, and die at any later time. That can
    /// break subjects, so the settling time then begins again.
    fn note_dead_mounts(&mut self) -> BTreeSet<Device> {
        let mut devices = dead_mounts::recorded_at(&self.mount.path);
        devices.remove(&self.mount.device);
        let with_running_process = announced_devices();
        let dead = &devices - &with_running_process;
        let has_another_died = !dead.is_subset(&self.dead_devices);
        if has_another_died {
            self.settling_began = Some(Instant::now());
        }
        self.dead_devices = dead;
        devices.insert(self.mount.device);
        devices
    }

    /// Applies the rules to each subject. Returns the actions, and the new histories.
    fn decide(&self, mut subjects: Vec<Subject>, is_settling: bool) -> (Vec<(Subject, Action)>, Histories) {
        if !self.mount.is_mounted_at(&self.mount.path) {
            // This mount was unmounted lazily. Its loop now handles only the subjects that the mount has fenced, and
            // those that the loop has ended and must still start.
            subjects.retain(|subject| {
                matches!(subject.state, SubjectState::Faulty(Fault::Loss(Harm::LostLock | Harm::LostChanges)))
                    || self.histories.get(&subject.key) == Some(&History::Ended)
            });
        }

        let mut plan = Vec::new();
        let mut histories = Histories::new();
        for subject in subjects {
            let (action, history) = rules::decide(Facts {
                state: subject.state,
                policy: subject.policy,
                had_policy: self.with_policy.contains(&subject.key),
                history: self.histories.get(&subject.key).copied(),
                may_end: subject.may_end && self.mount.restart && self.binds_back_at.is_some(),
                starts: self.starts.get(&subject.key).copied().unwrap_or(0),
                is_settling,
            });
            if let Some(history) = history {
                histories.insert(subject.key.clone(), history);
            }
            plan.push((subject, action));
        }
        (plan, histories)
    }

    /// Returns `false` during a shutdown, a remount or an outage. Subjects end at such times for outside reasons, so
    /// the loop must neither start them nor forget them. If this finds an outage, it also resets the loop to wait for a
    /// majority.
    ///
    /// To detect an outage, this sends a query through the mount's proxy. Regular queries would keep the lease of an
    /// idle mount alive, so a check calls this only when it is about to act, or to change a history.
    fn confirm_normal_operation(&mut self) -> bool {
        if mounts::is_remounting() || manager::is_shutting_down().unwrap_or(false) {
            return false;
        }
        if self.mount.has_majority() {
            return true;
        }

        // An outage has begun. Mark the running units and containers as awaited, so that the rules blame the outage if
        // these fail, and expect them back. Tasks of Swarm and containers that are known only by their volumes are not
        // marked, because their own supervisor may replace them on another machine.
        self.settling_began = None;
        self.starts.clear();
        for (key, history) in &mut self.histories {
            if matches!(key, SubjectKey::Unit(_) | SubjectKey::Container(..)) && *history == History::Runs {
                *history = History::Awaited;
            }
        }
        false
    }

    /// Logs the new problems, and hands all to the mount, which tells the cluster. `failure`: why the check has missed
    /// some subjects.
    fn report(&mut self, plan: &[(Subject, Action)], failure: Option<String>) {
        let mut problems = BTreeSet::new();
        for (subject, action) in plan {
            match action {
                Action::Nothing => {}
                Action::KeepReport => {
                    let known = self.problems.iter().filter(|known| known.restarting.as_ref() == Some(&subject.key));
                    problems.extend(known.cloned());
                }
                Action::Report | Action::Start | Action::Stop | Action::Kill => {
                    let restarting = (subject.state == SubjectState::Changing).then(|| subject.key.clone());
                    problems.insert(Problem { restarting, text: subject.problem(*action) });
                }
            }
        }
        if let Some(why) = failure {
            let text = format!("some containers or services cannot be checked; {why}");
            problems.insert(Problem { restarting: None, text });
        }

        for Problem { text: problem, .. } in problems.difference(&self.problems) {
            tracing::warn!("{problem}");
        }
        self.problems = problems;
        let texts = self.problems.iter().map(|problem| problem.text.clone());
        self.mount.update_findings(|findings| findings.problems = texts.collect());
    }

    /// Stops or kills the subjects for which the plan says so, all at the same time.
    fn end_all(&mut self, plan: &[(Subject, Action)]) {
        // The processes of an ended workload may take long to go, and the loop must not end that workload again
        // meanwhile. So remember it as long as it has processes that began before the loop ended it. Processes that
        // began later are those of a new start.
        self.ended_workloads.retain(|workload, ended_at| workload.began().is_some_and(|began| began <= *ended_at));
        let is_new = |subject: &Subject| {
            subject.workload.as_ref().is_some_and(|workload| !self.ended_workloads.contains_key(workload))
        };
        let due: Vec<_> = plan.iter().filter(|(subject, action)| action.ends() && is_new(subject)).collect();

        // Save first that these containers need a start, because this process may be killed while it ends them. The
        // other subjects need no such note: systemd restarts a unit, and another supervisor replaces its containers.
        for (subject, _) in &due {
            if matches!(subject.key, SubjectKey::Container(..)) {
                self.histories.insert(subject.key.clone(), History::Ended);
            }
        }
        self.save();

        let begun = since_boot();
        let outcomes = engines::in_parallel(&due, |(subject, action)| subject.end(*action));
        for ((subject, action), outcome) in due.into_iter().zip(outcomes) {
            match outcome {
                // The owner has stopped the container at the same time. Without a history, it is not started again.
                Ok(EndOutcome::ByOwner) => {
                    self.histories.remove(&subject.key);
                }
                Ok(outcome) => {
                    self.mount.note_restart(subject, *action);
                    self.note_end(subject, outcome, begun);
                }
                // Something else has ended the subject meanwhile.
                Err(_) if subject.workload.as_ref().and_then(Workload::began).is_none() => {
                    self.histories.insert(subject.key.clone(), History::Awaited);
                }
                Err(why) => tracing::warn!("cannot end {}: {why}", subject.name),
            }
        }
    }

    /// Remembers that the loop has ended a subject. `begun` is when it began to do so, as time since the boot.
    fn note_end(&mut self, subject: &Subject, outcome: EndOutcome, begun: Duration) {
        if let Some(workload) = &subject.workload {
            self.ended_workloads.insert(workload.clone(), begun);
        }
        match outcome {
            EndOutcome::Restarted => {
                self.histories.insert(subject.key.clone(), History::Awaited);
            }
            // These jobs were aborted together with the unit, and must never be started again.
            EndOutcome::WithJobs(jobs) => {
                self.histories.extend(jobs.into_iter().map(|job| (SubjectKey::Unit(job), History::GivenUp)))
            }
            EndOutcome::Ended | EndOutcome::ByOwner => {
                // The loop will start a container only if it has a restart policy. But before that start, a supervisor
                // that keelfs does not know may delete the container, and create another one with the same name.
                // `discovery` waits a limited time for such a successor, and so needs the name and the time of the end.
                if let Some(container) = &subject.container
                    && container.has_restart_policy
                {
                    let pending = PendingStart { name: container.name.clone(), ended: Instant::now() };
                    self.pending_starts.insert(subject.key.clone(), pending);
                }
            }
        }
    }

    /// Starts the subjects for which the plan says so. Until the bind mounts are back, this starts only the systemd
    /// units of the bind mounts themselves.
    fn start_all(&mut self, plan: &[(Subject, Action)]) {
        let is_bind = |subject: &Subject| matches!(&subject.key, SubjectKey::Unit(name) if name.ends_with(".mount"));
        let planned = plan.iter().filter(|(_, action)| *action == Action::Start).map(|(subject, _)| subject);
        let mut due: Vec<_> = planned.filter(|subject| self.binds_back_at.is_some() || is_bind(subject)).collect();
        // A container may need another one, so the order matters. Subjects without a container sort first.
        due.sort_by_key(|subject| subject.container.as_ref().map(engines::Container::start_order));

        for subject in due {
            tracing::warn!("starting {}", subject.name);
            *self.starts.entry(subject.key.clone()).or_default() += 1;
            match subject.start() {
                Ok(()) => {
                    self.histories.insert(subject.key.clone(), History::Awaited);
                }
                Err(why) => tracing::warn!("{why}"),
            }
        }
    }

    /// Saves changed histories. After a lazy unmount nothing is saved, because the file belongs to the next mount.
    fn save(&mut self) {
        if self.histories == self.saved || !self.mount.is_mounted_at(&self.mount.path) {
            return;
        }
        if let Err(why) = history_file::save(&self.mount.path, &self.histories) {
            tracing::warn!(
                "cannot write to {}: {why}; the next mount may overlook a container",
                history_file::DIRECTORY
            );
        }
        self.saved = self.histories.clone();
    }
}
