//! Decides what has become of a *subject*, a container or service that uses the mount, if a check no longer finds it.
//!
//! Only the subject's *history* from earlier checks is left. For example, if its *engine*, Docker or Podman, has not
//! answered, the state of a container is unknown. If its owner has deleted it, it is forgotten.

use super::known::{Discovery, Inventory, PendingStart};
use crate::machine::host::engines::Engine;
use crate::machine::host::swarm;
use crate::machine::mount::restarts::rules::{History, SubjectState};
use crate::machine::mount::restarts::subject::{Subject, SubjectKey};
use crate::proxy::since_boot;
use std::time::Duration;

/// How long a missing container is reported. Its successor may run on another machine, where this mount cannot see it.
const SUCCESSOR_TIME: Duration = Duration::from_secs(60 * 60);

impl Discovery<'_> {
    /// Adds the subjects that have a history, but were not found. `are_units_known`: systemd has answered.
    pub(super) fn add_missing(&self, subjects: &mut Vec<Subject>, inventory: &Inventory, are_units_known: bool) {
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
