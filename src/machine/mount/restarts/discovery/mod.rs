//! Finds the *subjects* of a mount, the containers and services that use it, and the state of each. The mount does that
//! in each of its periodic *checks*, to restart the subjects that a dead mount or a lost lock has broken.
//!
//! No single source knows all subjects, so there are four steps:
//!
//! 1. The kernel shows the *workloads*, the containers and services that have processes, and which mounts they see. For
//!    example, a container is faulty if its table of mounts has the device of a dead mount.
//! 2. The *engines*, Docker and Podman, say why their other containers do not run.
//! 3. systemd says the same about units.
//! 4. A subject may be known only from its *history*, what earlier checks have seen and done. The last step decides
//!    what has become of it: for example, it was deleted, or its engine has not answered.
//!
//! Nothing here sends a request to a live mount.
//!
//! The steps are in `running`, `stopped`, `services` and `missing`. All of them start from the facts in `known`.

mod known;
mod missing;
mod running;
mod services;
mod stopped;

pub use known::{Discovery, PendingStart};

use super::subject::Subject;
use crate::error::ExitError;
use crate::host::workloads::Workload;
use crate::mount::dead_mounts::Search;
use known::Inventory;

impl Discovery<'_> {
    /// Returns the subjects. If an engine or systemd has not answered, some may be lacking, and its error is returned
    /// too.
    pub fn subjects(&self) -> (Vec<Subject>, Option<ExitError>) {
        // List the workloads before asking the engines, so that the engines know even a container that has just
        // started.
        let workloads = Workload::all();
        let inventory = Inventory::take();

        // All workloads share one search for dead mounts, which remembers the mounts that it has found alive.
        let mut search = Search::for_devices(self.devices.clone(), self.device);
        let mut subjects = Vec::new();
        for workload in &workloads {
            subjects.extend(self.running(workload, &inventory, &mut search));
        }

        let runs = |id: &str| workloads.iter().any(|workload| workload.container_id() == Some(id));
        let others = inventory.containers.iter().filter(|container| !runs(&container.id));
        subjects.extend(others.filter_map(|container| self.not_running(container)));

        let failure_of_units = self.add_units(&mut subjects).err();
        let are_units_known = failure_of_units.is_none();
        self.add_missing(&mut subjects, &inventory, are_units_known);
        (subjects, inventory.failure.or(failure_of_units))
    }
}
