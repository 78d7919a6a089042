//! Finds the subjects of a mount, and the state of each. No single source knows all subjects, so there are four steps:
//!
//! 1. `running`: the kernel shows the workloads, and which mounts they see.
//! 2. `stopped`: the engines say why their other containers do not run.
//! 3. `services`: systemd says the same about units.
//! 4. `missing` decides what has become of the subjects that are known only from their history.
//!
//! Nothing here sends a request to a live mount.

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
    /// If an engine or systemd has not answered, some subjects may be lacking, and its error is returned too.
    pub fn subjects(&self) -> (Vec<Subject>, Option<ExitError>) {
        // List the workloads before asking the engines, so that the engines know even a container that has just
        // started.
        let workloads = Workload::all();
        let inventory = Inventory::take();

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
