//! Restarts the containers and services that no longer work with a mount. [A loop](super) in the mount's process
//! repeats this *check*.
//!
//! A container or service that uses the mount is a *subject*. If it has lost a lock, or still holds an earlier mount
//! whose process has died, it works again only after a restart. A check finds the subjects, decides on an action for
//! each, and carries out that plan. The decision also depends on two things:
//!
//! * The subject's *history*: what earlier checks have seen and done.
//! * Whether the mount is *settling*, as it is for a short time after its start or an outage. If a subject fails in
//!   this time, the start or the outage counts as the cause.
//!
//! A check ends a subject only when the subject could start again. That needs a majority, and the *bind mounts*, by
//! which `/etc/fstab` shows directories of the mount at other paths. These are *back* once they show the new mount.

use super::discovery::Discovery;
use super::history_file::Histories;
use super::memory::Restarts;
use super::rules::{self, Action, Facts, Fault, History, SubjectState};
use super::subject::{Subject, SubjectKey};
use crate::host::mount_table::Device;
use crate::host::{manager, mounts};
use crate::mount::dead_mounts;
use crate::mount::overlap::announced_devices;
use keelfs_fs::Harm;
use keelfs_proxy::since_boot;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

/// After this time, the bind mounts count as back even if they are not. `keelfs-remount.service` needs a few seconds to
/// replace them.
const BIND_TIMEOUT: Duration = Duration::from_secs(30);

/// The longest time for which a check may ask the cluster whether volumes were deleted.
const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether subjects may be ending for outside reasons. At such times, the loop must neither start nor forget them.
enum Conditions {
    Normal,
    ShutdownOrRemount,
    /// No majority answers.
    Outage,
}

impl Restarts<'_> {
    pub(super) fn check(&mut self) {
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
        let devices = self.update_devices();
        let query_deadline = Instant::now() + QUERY_TIMEOUT;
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
        // Before acting or changing a history, rule out that a shutdown, a remount or an outage has ended the subjects.
        // In those cases, drop the plan and the new histories.
        if self.has_acted || histories != self.histories {
            match self.conditions() {
                Conditions::Normal => {}
                Conditions::ShutdownOrRemount => return,
                Conditions::Outage => return self.begin_outage(),
            }
        }

        // Carry out the plan.
        self.adopt_histories(&plan, histories);
        self.report(&plan, failure.map(|why| why.message));
        self.end_all(&plan);
        self.start_all(&plan);
        self.save();
    }

    /// Finds which earlier mounts at this path are dead, and returns the devices of all mounts that were at this path,
    /// including the live one. After a lazy unmount, an earlier mount may run on, and die at any later time. That can
    /// break subjects, so the settling time then begins again.
    fn update_devices(&mut self) -> BTreeSet<Device> {
        let mut devices = dead_mounts::recorded_at(&self.mount.path);
        devices.remove(&self.mount.device);
        // The process of each mount announces the mount's device in the name of a socket, which vanishes with the
        // process.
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
            // This mount was unmounted lazily. Its loop now handles only the subjects that have lost a lock or changes,
            // and those that the loop has ended and must still start.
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

    /// To detect an outage, this sends a query through the mount's proxy. Each query keeps an otherwise idle mount
    /// renewing the lease of its cache, so a check calls this only when it is about to act, or to change a history.
    fn conditions(&self) -> Conditions {
        if mounts::is_remounting() || manager::is_shutting_down().unwrap_or(false) {
            return Conditions::ShutdownOrRemount;
        }
        if self.mount.has_majority() { Conditions::Normal } else { Conditions::Outage }
    }

    /// Resets the loop to wait for a majority, and marks the running units and containers as *awaited*: if one of them
    /// fails now, the rules blame the outage, and expect it back. Tasks of Swarm and containers that are known only by
    /// their volumes are not marked, because their own supervisor may replace them on another machine.
    fn begin_outage(&mut self) {
        self.settling_began = None;
        self.starts.clear();
        for (key, history) in &mut self.histories {
            if matches!(key, SubjectKey::Unit(_) | SubjectKey::Container(..)) && *history == History::Runs {
                *history = History::Awaited;
            }
        }
    }
}
