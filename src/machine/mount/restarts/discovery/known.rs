//! The facts from which the mount [searches](super) for containers and services that need a restart: what is known
//! about the mount, and the answers of the container *engines*, Docker and Podman.
//!
//! A container or service that uses the mount is a *subject*. It needs a restart if it has lost a lock, or still holds
//! a *dead* mount, whose process has ended. While it has processes, it is also called a *workload*.
//!
//! The search is part of a periodic *check*. What earlier checks have seen of a subject and done to it is the subject's
//! *history*. The history is stored under a *key* that stays the same over a restart, such as the name of a unit.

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

/// Finds the subjects for one check. The fields are what the check knows about its mount.
pub struct Discovery<'a> {
    /// The mount point, and the device of the live mount.
    pub path: &'a Path,
    pub device: Device,
    /// The devices of all mounts that were at this path, including the live one.
    pub devices: BTreeSet<Device>,
    /// The lines of fstab that bind a directory of this mount elsewhere.
    pub binds: &'a [FstabLine],
    /// When the mount became ready for containers, as time since the boot. A new mount is ready once all of `binds`
    /// show it, or the wait for that has timed out. `None`: the mount still waits.
    pub binds_back_at: Option<Duration>,
    /// The mount is *settling*: it is new, or has just had an outage.
    pub is_settling: bool,
    /// The workloads with a *fenced* process, whose changes the mount refuses, and what each has lost, such as a lock.
    pub fenced: BTreeMap<Workload, Harm>,
    /// Asks the cluster whether an inode has been deleted.
    pub is_deleted: &'a dyn Fn(Ino) -> bool,
    pub histories: &'a Histories,
    /// The containers that keelfs has ended and not yet started.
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
    /// Why an engine has not answered.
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
                // The engine does not run.
                Ok(None) => {}
                Err(why) => inventory.failure = Some(why),
            }
        }
        inventory
    }
}

impl Discovery<'_> {
    /// Whether a container uses the mount: it has a history, or it has been started with a volume whose source is in
    /// the mount. The second test is needed because the previous mount may be of a release that kept no histories.
    pub(super) fn is_user(&self, container: &Container) -> bool {
        let has_history = key_of_container(container).is_some_and(|key| self.histories.contains_key(&key));
        let was_ever_started = container.status != "created";
        let mut points = self.binds.iter().map(|bind| &*bind.target).chain([self.path]);
        has_history || (was_ever_started && points.any(|point| container.has_source_in(point)))
    }
}

/// The key of a container that an engine has listed.
///
/// An engine restarts a plain container under the same id. A unit of systemd and a service of Swarm create a new
/// container instead, so their name is the key. `None`: the container belongs to another supervisor, such as
/// Kubernetes, or was started with `--rm`. Its successor can be recognized only by having the same volumes.
pub(super) fn key_of_container(container: &Container) -> Option<SubjectKey> {
    match container {
        Container { unit: Some(unit), .. } => Some(SubjectKey::Unit(unit.clone())),
        Container { swarm_service: Some(service), .. } => Some(SubjectKey::SwarmService(service.clone())),
        Container { is_supervised: true, .. } | Container { is_deleted_by_stop: true, .. } => None,
        _ => Some(SubjectKey::Container(container.engine, container.id.clone())),
    }
}
