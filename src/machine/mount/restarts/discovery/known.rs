//! The facts from which the search for subjects starts: what is known about the mount, and the answers of the engines.

use crate::error::ExitError;
use crate::host::engines::{Container, Engine};
use crate::host::fstab::FstabLine;
use crate::host::mount_table::Device;
use crate::host::workloads::Workload;
use crate::mount::restarts::history_file::Histories;
use crate::mount::restarts::subject::SubjectKey;
use keelfs_fs::{Harm, Ino};
use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;
use std::time::{Duration, Instant};

pub struct Discovery<'a> {
    /// The mount point, and the device of the live mount.
    pub path: &'a Path,
    pub device: Device,
    /// The devices of all mounts that were at this path, including the live one.
    pub devices: BTreeSet<Device>,
    /// The lines of fstab that bind a directory of this mount elsewhere.
    pub binds: &'a [FstabLine],
    /// As time since the boot.
    pub binds_back_at: Option<Duration>,
    pub is_settling: bool,
    pub fenced: BTreeMap<Workload, Harm>,
    pub is_deleted: &'a dyn Fn(Ino) -> bool,
    pub histories: &'a Histories,
    pub pending_starts: &'a BTreeMap<SubjectKey, PendingStart>,
}

/// A container that keelfs has ended, and must start again.
pub struct PendingStart {
    pub name: String,
    pub ended: Instant,
}

/// What the engines have answered.
#[derive(Default)]
pub(super) struct Inventory {
    /// The engines that run, and have answered.
    pub(super) engines: Vec<Engine>,
    pub(super) containers: Vec<Container>,
    pub(super) failure: Option<ExitError>,
}

impl Inventory {
    pub(super) fn take() -> Inventory {
        let mut inventory = Inventory::default();
        for engine in Engine::ALL {
            match engine.containers() {
                Ok(Some(containers)) => {
                    inventory.engines.push(engine);
                    inventory.containers.extend(containers);
                }
                Ok(None) => {}
                Err(why) => inventory.failure = Some(why),
            }
        }
        inventory
    }
}

impl Discovery<'_> {
    /// Whether a container uses the mount. Its history alone does not tell, because the previous mount may be of a
    /// release that kept no histories.
    pub(super) fn is_user(&self, container: &Container) -> bool {
        let has_history = key_of_container(container).is_some_and(|key| self.histories.contains_key(&key));
        let was_ever_started = container.status != "created";
        let mut points = self.binds.iter().map(|bind| &*bind.target).chain([self.path]);
        has_history || (was_ever_started && points.any(|point| container.has_source_in(point)))
    }
}

/// An engine restarts a plain container under the same id. A unit of systemd and a service of Swarm create a new
/// container instead, so their name is the key. `None`: a successor can be recognized only by having the same volumes.
pub(super) fn key_of_container(container: &Container) -> Option<SubjectKey> {
    match container {
        Container { unit: Some(unit), .. } => Some(SubjectKey::Unit(unit.clone())),
        Container { swarm_service: Some(service), .. } => Some(SubjectKey::SwarmService(service.clone())),
        Container { is_supervised: true, .. } | Container { is_deleted_by_stop: true, .. } => None,
        _ => Some(SubjectKey::Container(container.engine, container.id.clone())),
    }
}
