//! Decides whether a subject that has disappeared is reported or forgotten.
//!
//! A container that its owner has deleted is forgotten. One that has vanished because the former mount died is reported
//! as crashed.

use super::known::{Discovery, Inventory, PendingStart};
use crate::host::engines::Engine;
use crate::host::swarm;
use crate::mount::restarts::rules::{History, SubjectState};
use crate::mount::restarts::subject::{Subject, SubjectKey};
use keelfs_proxy::since_boot;
use std::time::Duration;

/// How long a missing container is reported. The time is limited because its successor may run on another machine,
/// where this mount cannot see it.
const SUCCESSOR_TIME: Duration = Duration::from_secs(60 * 60);

impl Discovery<'_> {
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

    /// `None`: forget the subject.
    fn state_of_missing(
        &self,
        key: &SubjectKey,
        history: History,
        inventory: &Inventory,
        are_units_known: bool,
    ) -> Option<SubjectState> {
        // The histories do not say when a container vanished, so `SUCCESSOR_TIME` counts from `binds_back_at`.
        let is_mount_recent =
            self.binds_back_at.is_none_or(|ready_at| since_boot().saturating_sub(ready_at) < SUCCESSOR_TIME);
        match key {
            SubjectKey::Unit(_) => (!are_units_known).then_some(SubjectState::Unknown),
            SubjectKey::Container(engine, _) if !inventory.engines.contains(engine) => Some(SubjectState::Unknown),
            // The container is paused, or has started or ended during this check.
            SubjectKey::Container(_, id) if inventory.containers.iter().any(|known| known.id == *id) => {
                Some(SubjectState::Unknown)
            }
            // The container was deleted. If keelfs has just ended it, an unknown supervisor may have done that, so it
            // counts as crashed until a successor with the same name appears.
            SubjectKey::Container(..) => {
                let PendingStart { name, ended } = self.pending_starts.get(key)?;
                let has_successor = inventory.containers.iter().any(|container| container.name == *name);
                (!has_successor && ended.elapsed() < SUCCESSOR_TIME).then_some(SubjectState::Crashed)
            }

            // The remaining containers may end at any time. If one has run on the live mount, the death of the former
            // mount is not the cause. `Runs` proves that, because no inherited history is `Runs`.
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
