//! Finds the systemd units that use the mount, and decides for each one that is down whether keelfs may start it.
//!
//! A unit that has failed for lack of the mount should be started again. A unit that its owner has stopped must stay
//! down. And a *job*, a unit that is meant to run only once, must not be repeated.
//!
//! The result for each unit is a `Subject`, which has the unit's state, and a *policy* that says whether keelfs may
//! start the unit. The *history* of a subject is what earlier checks have seen and done. The [parent module](super) has
//! the other steps of the search for subjects.

use super::known::Discovery;
use crate::error::ExitResult;
use crate::host::units::{self, Unit};
use crate::host::{containers, manager};
use crate::mount::restarts::rules::{History, Policy, SubjectState};
use crate::mount::restarts::subject::{Subject, SubjectKey};
use std::collections::BTreeSet;

impl Discovery<'_> {
    /// Complete `subjects`, which so far has only those units that have processes: set their policy, and add the units
    /// that do not run. A unit that does not run may have left processes behind. Its subject is then replaced.
    pub(super) fn add_units(&self, subjects: &mut Vec<Subject>) -> ExitResult {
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
            // The start of a job must not repeat a failed job. That may be this job itself, or one that it requires,
            // because systemd starts the required units too. A unit that is meant to keep running has no such limit.
            if state == SubjectState::Failed && unit.is_job {
                let failed = units::failed_with_required(&unit.name)?;
                if failed.iter().any(|other| other.is_job) {
                    policy = Policy::Never;
                }
            }
            subjects.retain(|subject| subject.key != key);
            // The two `None`s: the new subject has neither processes nor a container.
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
        // `is_down_against_orders` tells whether the unit is down although the last order was to start it. That reads
        // the journal, so it is called only if there is a sign of a failure: a failed unit, a mount that is new or has
        // just had an outage (`is_settling`), or a history.
        let may_have_failed = has_any_failed || self.is_settling || self.histories.contains_key(key);
        let is_given_up = self.histories.get(key) == Some(&History::GivenUp);
        Ok(match &*unit.state {
            // systemd repeats this unit after each success, so being started again is no sign of a failure.
            "activating" if unit.repeats_after_success => SubjectState::Works,
            "activating" | "deactivating" => SubjectState::Changing,
            // keelfs has given up starting this unit, and it stays failed until its owner acts.
            "failed" if is_given_up => SubjectState::Failed,
            // Neither the unit nor one that it requires is marked as failed any more, as after
            // `systemctl reset-failed`.
            "inactive" if is_given_up && units::failed_with_required(&unit.name)?.is_empty() => SubjectState::Reset,
            "failed" | "inactive" if may_have_failed && units::is_down_against_orders(unit)? => SubjectState::Failed,
            _ => SubjectState::Stopped,
        })
    }
}
