//! Finds the systemd units that use the mount, and decides for each one that is down whether keelfs may start it.
//!
//! A unit that has failed for lack of the mount should be started again. A unit that its owner has stopped must stay
//! down. And a job must not be repeated.

use super::known::Discovery;
use crate::error::ExitResult;
use crate::host::units::{self, Unit};
use crate::host::{containers, manager};
use crate::mount::restarts::rules::{History, Policy, SubjectState};
use crate::mount::restarts::subject::{Subject, SubjectKey};
use std::collections::BTreeSet;

impl Discovery<'_> {
    /// Sets the policy of the units in `subjects`, and adds the units that do not run. Such a unit may have left
    /// processes behind. Its subject is then replaced.
    pub(super) fn add_units(&self, subjects: &mut Vec<Subject>) -> ExitResult {
        if !manager::has_systemd() {
            return Ok(());
        }
        let names = self.unit_names(subjects)?;
        let has_any_failed = units::has_any_failed();
        for unit in units::show(&names)? {
            let key = SubjectKey::Unit(unit.name.clone());
            // A job that stayed inactive, because a unit that it requires has failed, has not begun, and may be
            // started.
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
            // because systemd starts the required units too.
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

    fn state_of_unit(&self, unit: &Unit, key: &SubjectKey, has_any_failed: bool) -> ExitResult<SubjectState> {
        // `has_failed` reads the journal, so it is called only if there is a sign of a failure.
        let may_have_failed = has_any_failed || self.is_settling || self.histories.contains_key(key);
        let is_given_up = self.histories.get(key) == Some(&History::GivenUp);
        Ok(match &*unit.state {
            "activating" if unit.repeats_after_success => SubjectState::Works,
            "activating" | "deactivating" => SubjectState::Changing,
            "failed" if is_given_up => SubjectState::Failed,
            "inactive" if is_given_up && units::failed_with_required(&unit.name)?.is_empty() => SubjectState::Reset,
            "failed" | "inactive" if may_have_failed && self.has_failed(unit, key)? => SubjectState::Failed,
            _ => SubjectState::Stopped,
        })
    }

    /// Without an order in the journal, the state `failed` may also date from an unclean stop weeks ago. So it counts
    /// only for a unit that ran when the mount failed.
    fn has_failed(&self, unit: &Unit, key: &SubjectKey) -> ExitResult<bool> {
        let is_awaited = self.histories.get(key) == Some(&History::Awaited);
        Ok(units::is_down_against_orders(unit)?.unwrap_or(is_awaited && unit.state == "failed"))
    }
}
