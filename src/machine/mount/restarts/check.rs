//! One check of [the loop](super), which finds the subjects, decides on an action for each, and carries out that plan.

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

const QUERY_TIMEOUT: Duration = Duration::from_secs(10);

/// Whether subjects may be ending for outside reasons. At such times, the loop must neither start nor forget them.
enum Conditions {
    Normal,
    ShutdownOrRemount,
    Outage,
}

impl Restarts<'_> {
    pub(super) fn check(&mut self) {
        if mounts::is_remounting() {
            // `keelfs remount` stops and starts the subjects itself. It cannot start the containers that are known only
            // by their volumes, and has made sure that none of them runs. Forget their histories, or a later check
            // could report these containers as crashed.
            self.histories.retain(|key, _| !matches!(key, SubjectKey::Volumes(_)));
            return;
        }

        if self.awaits_majority() && !self.mount.has_majority() {
            return;
        }
        let settling_began = *self.settling_began.get_or_insert_with(Instant::now);
        let binds = self.mount.binds();
        let are_binds_back = binds.iter().all(|bind| self.mount.is_mounted_at(&bind.target));
        if are_binds_back || settling_began.elapsed() >= BIND_TIMEOUT {
            self.binds_back_at.get_or_insert_with(since_boot);
        }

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
        if self.has_acted || histories != self.histories {
            match self.conditions() {
                Conditions::Normal => {}
                Conditions::ShutdownOrRemount => return,
                Conditions::Outage => return self.begin_outage(),
            }
        }

        self.adopt_histories(&plan, histories);
        self.report(&plan, failure.map(|why| why.message));
        self.end_all(&plan);
        self.start_all(&plan);
        self.save();
    }

    /// Returns the devices of all mounts that were at this path, including the live one. After a lazy unmount, an
    /// earlier mount may run on, and die at any later time. That can break subjects, so the settling time then begins
    /// again.
    fn update_devices(&mut self) -> BTreeSet<Device> {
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

    fn decide(&self, mut subjects: Vec<Subject>, is_settling: bool) -> (Vec<(Subject, Action)>, Histories) {
        if !self.mount.is_mounted_at(&self.mount.path) {
            // This mount was unmounted lazily.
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

    /// Each query keeps an otherwise idle mount renewing its lease, so a check calls this only when it is about to act,
    /// or to change a history.
    fn conditions(&self) -> Conditions {
        if mounts::is_remounting() || manager::is_shutting_down().unwrap_or(false) {
            return Conditions::ShutdownOrRemount;
        }
        if self.mount.has_majority() { Conditions::Normal } else { Conditions::Outage }
    }

    /// If a subject that is marked as awaited fails, the rules blame the outage. Tasks of Swarm and containers that are
    /// known only by their volumes are not marked, because their own supervisor may replace them on another machine.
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
