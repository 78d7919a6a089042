//! Carries out the plan of a check: ends and starts subjects, and records that in their histories.

use super::discovery::PendingStart;
use super::memory::Restarts;
use super::rules::{Action, History};
use super::subject::{EndOutcome, Subject, SubjectKey};
use crate::host::engines;
use crate::host::workloads::Workload;
use keelfs_proxy::since_boot;
use std::time::{Duration, Instant};

impl Restarts<'_> {
    pub(super) fn end_all(&mut self, plan: &[(Subject, Action)]) {
        // A workload may take long to exit, and the loop must not end it again meanwhile. Processes that began later
        // are those of a new start.
        self.ended_workloads.retain(|workload, ended_at| workload.began().is_some_and(|began| began <= *ended_at));
        let is_yet_to_end = |subject: &Subject| {
            subject.workload.as_ref().is_some_and(|workload| !self.ended_workloads.contains_key(workload))
        };
        let due: Vec<_> = plan.iter().filter(|(subject, action)| action.ends() && is_yet_to_end(subject)).collect();

        // Save first that the plain containers need a start, because this process may be killed while it ends them.
        // Other subjects need no such note: systemd or their supervisor starts them again.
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
                // Without a history, the container is not started again.
                Ok(EndOutcome::ByOwner) => {
                    self.histories.remove(&subject.key);
                }
                Ok(outcome) => {
                    self.mount.note_restart(subject, *action);
                    self.remember_end(subject, outcome, begun);
                }
                // Something else has ended the subject meanwhile.
                Err(_) if subject.workload.as_ref().and_then(Workload::began).is_none() => {
                    self.histories.insert(subject.key.clone(), History::Awaited);
                }
                Err(why) => tracing::warn!("cannot end {}: {why}", subject.name),
            }
        }
    }

    /// `begun` is when the loop began to end the subject, as time since the boot.
    fn remember_end(&mut self, subject: &Subject, outcome: EndOutcome, begun: Duration) {
        if let Some(workload) = &subject.workload {
            self.ended_workloads.insert(workload.clone(), begun);
        }
        match outcome {
            EndOutcome::Restarted => {
                self.histories.insert(subject.key.clone(), History::Awaited);
            }
            EndOutcome::WithJobs(jobs) => {
                self.histories.extend(jobs.into_iter().map(|job| (SubjectKey::Unit(job), History::GivenUp)))
            }
            EndOutcome::Ended | EndOutcome::ByOwner => {
                // Before the container's start, a supervisor that keelfs does not know may replace it by a new one with
                // the same name. `discovery` waits a limited time for such a successor.
                if let Some(container) = &subject.container
                    && container.has_restart_policy
                {
                    let pending = PendingStart { name: container.name.clone(), ended: Instant::now() };
                    self.pending_starts.insert(subject.key.clone(), pending);
                }
            }
        }
    }

    /// A subject may need the bind mounts. So until these are back, this starts only their own units.
    pub(super) fn start_all(&mut self, plan: &[(Subject, Action)]) {
        let is_bind = |subject: &Subject| matches!(&subject.key, SubjectKey::Unit(name) if name.ends_with(".mount"));
        let planned = plan.iter().filter(|(_, action)| *action == Action::Start).map(|(subject, _)| subject);
        let mut due: Vec<_> = planned.filter(|subject| self.binds_back_at.is_some() || is_bind(subject)).collect();
        // Subjects without a container sort first.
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
}
