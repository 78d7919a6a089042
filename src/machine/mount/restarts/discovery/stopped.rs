//! Decides why a container that uses the mount does not run, from what its engine says. One that its user has stopped
//! must stay down, but one that has failed for lack of its volume needs a start.

use super::known::{Discovery, key_of_container};
use crate::host::engines::{Container, Engine};
use crate::mount::restarts::rules::{History, SubjectState};
use crate::mount::restarts::subject::{Subject, SubjectKey};

/// The exit codes after an ordinary stop: those of a success, SIGINT, SIGKILL and SIGTERM.
const EXIT_CODES_OF_STOP: [i64; 4] = [0, 130, 137, 143];

impl Discovery<'_> {
    /// For a container that is not among the workloads. `None`: it does not use the mount, or is not one that its
    /// engine starts again.
    pub(super) fn not_running(&self, container: &Container) -> Option<Subject> {
        let key = key_of_container(container)?;
        if !matches!(key, SubjectKey::Container(..)) || !self.is_user(container) {
            return None;
        }

        let history = self.histories.get(&key).copied();
        let ran_before_boot = history == Some(History::BeforeBoot);
        let state = match &*container.status {
            // The container runs, but is not listed as a workload: cgroup v2 is missing, or it contains a node or a
            // mount.
            "running" | "paused" => SubjectState::Unknown,
            // A job that its restart policy repeats after each success.
            "restarting" if container.exit_code == 0 => SubjectState::Works,
            "restarting" | "stopping" | "removing" => SubjectState::Changing,
            // This counts as a crash even after an orderly exit, because keelfs itself may have stopped the container.
            _ if history == Some(History::GivenUp) => SubjectState::Crashed,
            // The mount is a likely cause of a missed restart only if the container ran when the mount failed.
            _ if history == Some(History::Awaited) && container.has_missed_restart => SubjectState::NotStarted,
            _ if container.may_have_lacked_volume && !container.is_stopped_by_user => SubjectState::NotStarted,
            _ if container.has_error => SubjectState::Crashed,
            // Docker applies the restart policies at boot, so a container that it has left down is meant to be down.
            // Podman does not apply them, and forgets who has stopped a container.
            _ if ran_before_boot && container.engine == Engine::Podman => SubjectState::Crashed,
            _ if ran_before_boot => SubjectState::Stopped,
            _ if container.is_stopped_by_user || EXIT_CODES_OF_STOP.contains(&container.exit_code) => {
                SubjectState::Stopped
            }
            _ => SubjectState::Crashed,
        };
        Some(Subject::new(key, state, None, Some(container.clone())))
    }
}
