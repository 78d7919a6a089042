//! Decides whether a container or service that has disappeared is reported as a problem, or forgotten.
//!
//! Every few seconds, a mount [checks](super) its *subjects*, the containers and services that use it. It saves a
//! *history* of each, so it notices when a subject is missing. For example:
//!
//! * The container's *engine*, Docker or Podman, has not answered. The state of the container is unknown.
//! * The container's owner has deleted it. The container is forgotten.
//! * The container has vanished because the mount died. The container is reported as crashed.
//!
//! In the last case, a new mount at the same path makes the report. This *live* mount has inherited the histories of
//! the *former* mount.

use super::known::{Discovery, Inventory, PendingStart};
use crate::host::engines::Engine;
use crate::host::swarm;
use crate::mount::restarts::rules::{History, SubjectState};
use crate::mount::restarts::subject::{Subject, SubjectKey};
use keelfs_proxy::since_boot;
use std::time::Duration;

/// How long a missing container is reported. The time is limited because its *successor*, the new container that
/// replaces it, may run on another machine, where this mount cannot see it.
const SUCCESSOR_TIME: Duration = Duration::from_secs(60 * 60);

impl Discovery<'_> {
    /// Adds the subjects that have a history, but were not found. `are_units_known`: systemd has answered.
    pub(super) fn add_missing(&self, subjects: &mut Vec<Subject>, inventory: &Inventory, are_units_known: bool) {
        for (key, history) in self.histories {
            if subjects.iter().any(|subject| subject.key == *key) {
                continue;
            }
            let Some(state) = self.state_of_missing(key, *history, inventory, are_units_known) else { continue };
            // The subject has neither processes, nor a description from an engine.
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
        // The histories do not say when a container vanished. So `SUCCESSOR_TIME` counts from `binds_back_at`, the time
        // at which the live mount became ready for containers. `None`: the mount is not ready yet.
        let is_mount_recent =
            self.binds_back_at.is_none_or(|ready_at| since_boot().saturating_sub(ready_at) < SUCCESSOR_TIME);
        match key {
            SubjectKey::Unit(_) => (!are_units_known).then_some(SubjectState::Unknown),
            SubjectKey::Container(engine, _) if !inventory.engines.contains(engine) => Some(SubjectState::Unknown),
            // The engine lists the container, but the earlier steps of this check have not added it as a subject. So
            // the container is paused, or has started or ended during this check.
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

            // The remaining containers are not started again by their engine, but may get a successor with another id.
            // So their key is what both have in common: the service of Swarm, or else the volumes.
            //
            // Such a container may end at any time. If it has run on the live mount, the death of the former mount is
            // not the cause, so forget the container. `Runs` proves that, because no inherited history is `Runs`.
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
