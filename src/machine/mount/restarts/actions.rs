//! Ends and starts the containers and services that use the mount, its *subjects*.
//!
//! A subject needs a restart if it still uses a dead mount, or has lost a lock. [A loop](super) checks the subjects
//! periodically, and plans an action for each. This file carries out that plan.
//!
//! The *history* of a subject records what was done, so that later checks, and the next mount, can go on from there:
//!
//! * `Ended`: the container needs a start. This is saved before the container is killed, so that the next mount starts
//!   the container even if this process dies at that moment.
//! * `Awaited`: the subject is expected to come back, but no check has seen it work yet.
//! * `GivenUp`: keelfs does not start the subject any more.

use super::discovery::PendingStart;
use super::memory::Restarts;
use super::rules::{Action, History};
use super::subject::{EndOutcome, Subject, SubjectKey};
use crate::host::engines;
use crate::host::workloads::Workload;
use keelfs_proxy::since_boot;
use std::time::{Duration, Instant};

impl Restarts<'_> {
    /// Stops or kills the subjects for which the plan says so, all at the same time.
    pub(super) fn end_all(&mut self, plan: &[(Subject, Action)]) {
        // A *workload* is the running processes of a subject. They may take long to exit, and the loop must not end the
        // workload again meanwhile. So remember the workload as long as it has processes that began before the loop
        // ended it. Processes that began later are those of a new start.
        self.ended_workloads.retain(|workload, ended_at| workload.began().is_some_and(|began| began <= *ended_at));
        let is_yet_to_end = |subject: &Subject| {
            subject.workload.as_ref().is_some_and(|workload| !self.ended_workloads.contains_key(workload))
        };
        let due: Vec<_> = plan.iter().filter(|(subject, action)| action.ends() && is_yet_to_end(subject)).collect();

        // Save first that the plain containers need a start, because this process may be killed while it ends them.
        // Other subjects need no such note: systemd restarts a unit, and a supervisor such as Swarm or Kubernetes
        // replaces its own containers.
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

    /// Remembers that the loop has ended a subject. `begun` is when it began to do so, as time since the boot.
    fn remember_end(&mut self, subject: &Subject, outcome: EndOutcome, begun: Duration) {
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
                // A container with a restart policy now awaits its start. Meanwhile, a supervisor that keelfs does not
                // know may replace the container by a new one with the same name. `discovery` waits a limited time for
                // such a successor, and so needs the name and the time of the end.
                if let Some(container) = &subject.container
                    && container.has_restart_policy
                {
                    let pending = PendingStart { name: container.name.clone(), ended: Instant::now() };
                    self.pending_starts.insert(subject.key.clone(), pending);
                }
            }
        }
    }

    /// Starts the subjects for which the plan says so. A subject may need the bind mounts that `/etc/fstab` makes from
    /// directories of the mount. So until these show the new mount, or the wait for them has ended (`binds_back_at`),
    /// this starts only the systemd units of the bind mounts themselves.
    pub(super) fn start_all(&mut self, plan: &[(Subject, Action)]) {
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
}
