//! What [the loop](super) remembers from one check to the next. Only the histories are saved for the next mount.

use super::discovery::PendingStart;
use super::history_file::{self, Histories};
use super::rules::{Action, History, Policy};
use super::subject::{Subject, SubjectKey};
use super::watched::WatchedMount;
use crate::host::mount_table::Device;
use crate::host::workloads::Workload;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};

/// A mount is *settling* for this long after its start or an outage. A subject that fails in this time counts as a
/// victim of that event.
const SETTLING_TIME: Duration = Duration::from_secs(15);

/// Something that `keelfs status` shows.
#[derive(Clone, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Problem {
    /// Set if the subject's supervisor is restarting it, so that `Action::KeepReport` finds the problem.
    pub(super) restarting: Option<SubjectKey>,
    pub(super) text: String,
}

pub(super) struct Restarts<'a> {
    pub(super) mount: &'a WatchedMount,
    pub(super) histories: Histories,
    /// The histories at the last attempt to write the file. A failed write is repeated only when they change again.
    saved: Histories,
    /// How often the loop has started each subject since that subject last worked.
    pub(super) starts: BTreeMap<SubjectKey, u32>,
    /// The subjects that had a restart policy at the last check. If one of them has none now, its owner has removed the
    /// policy, and wants the subject to stay down.
    pub(super) with_policy: BTreeSet<SubjectKey>,
    pub(super) problems: BTreeSet<Problem>,
    /// The workloads that the loop has ended, and whose processes still exist. The value is when the loop began to end
    /// the workload, as time since the boot.
    pub(super) ended_workloads: BTreeMap<Workload, Duration>,
    pub(super) pending_starts: BTreeMap<SubjectKey, PendingStart>,
    /// The devices of the earlier mounts at this path whose process has ended.
    pub(super) dead_devices: BTreeSet<Device>,
    /// After the mount's start or an outage, this is `None` until a majority answers.
    pub(super) settling_began: Option<Instant>,
    /// When the bind mounts were back, or the wait for them ended, as time since the boot.
    pub(super) binds_back_at: Option<Duration>,
    /// The last check has ended or started something.
    pub(super) has_acted: bool,
}

impl Restarts<'_> {
    pub(super) fn new(mount: &WatchedMount) -> Restarts<'_> {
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

    pub(super) fn awaits_majority(&self) -> bool {
        self.settling_began.is_none()
    }

    pub(super) fn is_settling(&self) -> bool {
        self.binds_back_at.is_none() || self.settling_began.is_none_or(|began| began.elapsed() < SETTLING_TIME)
    }

    /// Whether the next check should follow soon.
    pub(super) fn is_busy(&self) -> bool {
        self.has_acted || self.is_settling()
    }

    pub(super) fn adopt_histories(&mut self, plan: &[(Subject, Action)], histories: Histories) {
        self.histories = histories;
        // An exempt container has a restart policy too, although its owner has told keelfs to leave it alone.
        let with_policy = plan.iter().filter(|(subject, _)| matches!(subject.policy, Policy::Restart | Policy::Exempt));
        self.with_policy = with_policy.map(|(subject, _)| subject.key.clone()).collect();
        self.starts.retain(|key, _| self.histories.get(key).is_some_and(|history| *history != History::Runs));
        self.pending_starts.retain(|key, _| self.histories.get(key) == Some(&History::Ended));
    }

    /// After a lazy unmount nothing is saved, because the file belongs to the next mount.
    pub(super) fn save(&mut self) {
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
