//! Decides whether a running container or service uses the mount, and whether it needs a restart. For example, a
//! container needs one if its volume is still on a *dead* mount, whose process has ended.
//!
//! A container or service that has processes is a *workload*. If it uses the mount, it is also a *subject*, which the
//! mount may restart. The facts come from `/proc`, and from the container *engines*, Docker and Podman.
//!
//! The mount repeats this *check* periodically, and keeps a *history* of what it has seen of each subject and done to
//! it. The history is stored under the subject's *key*, something that stays the same over a restart: the id of a
//! container, the name of a unit, or as a last resort the list of its volumes.

use super::known::{Discovery, Inventory, key_of_container};
use crate::host::engines::{Container, Engine};
use crate::host::manager;
use crate::host::mount_table::{LocalView, MountTable};
use crate::host::workloads::{self, Workload};
use crate::mount::dead_mounts::Search;
use crate::mount::restarts::rules::{Fault, History, SubjectState};
use crate::mount::restarts::subject::{Subject, SubjectKey};
use keelfs_fs::Harm;
use keelfs_proxy::since_boot;
use std::collections::BTreeSet;
use std::time::Duration;

/// How long a subject must run to count as working. After this time, Docker too counts a start as successful.
const STABLE_TIME: Duration = Duration::from_secs(10);

impl Discovery<'_> {
    /// The subject for a workload that has processes. `None`: it does not use the mount, or its state is not clear yet.
    /// `inventory` has the answers of the engines, and `search` tells which processes hold a dead mount.
    pub(super) fn running(&self, workload: &Workload, inventory: &Inventory, search: &mut Search) -> Option<Subject> {
        let pid = workload.main_process()?;
        let began = workload.began()?;
        let table = workloads::table_of(pid);
        let volumes = self.volumes_in(&table);
        let container = inventory.containers.iter().find(|container| workload.container_id() == Some(&container.id));
        let key = self.key_of(workload, container).unwrap_or(SubjectKey::Volumes(volumes.clone()));

        // A container also depends on the mount if it shares a namespace, such as the network, of a container that uses
        // the mount: its *provider*. When the provider restarts, the container is left behind in the old namespace.
        let is_provider = |other: &&Container| container.is_some_and(|own| own.joins(other)) && self.is_user(other);
        let providers: Vec<_> = inventory.containers.iter().filter(is_provider).collect();
        let has_old_namespace = container.is_some_and(|own| providers.iter().any(|provider| own.is_left_by(provider)));
        // A service needs no volume to count as a user. It is a workload only because the administrator has listed it
        // in `/etc/keelfs/containers`.
        let may_use_mount = !volumes.is_empty() || !providers.is_empty() || workload.unit().is_some();

        let fault = self.fault_of(workload, &key, &table, search).or(has_old_namespace.then_some(Fault::Namespace));
        let state = match fault {
            None if !may_use_mount => return None,
            // The container has processes, but its engine does not call it running: it is starting or stopping.
            _ if container.is_some_and(|container| !container.runs()) => SubjectState::Changing,
            Some(fault) => SubjectState::Faulty(fault),
            None if workload.is_paused() => return None,
            None if self.has_deleted_volume(pid) => SubjectState::Faulty(Fault::DeletedVolume),
            None if since_boot() >= began + STABLE_TIME => SubjectState::Works,
            // While a container starts, it still has the mounts of the host, which would pass for its volumes, and so
            // give it a wrong key. So a young container is ignored for now if its key is new and consists of volumes.
            None if matches!(key, SubjectKey::Volumes(_)) && !self.histories.contains_key(&key) => return None,
            None => SubjectState::Young,
        };
        let mut subject = Subject::new(key, state, Some(workload.clone()), container.cloned());

        // The owner can forbid restarts with a label, which only the engine knows. So a container must not be ended
        // while the answer of its engine is missing. A container of neither engine, as with Kubernetes, is never
        // listed, and may be ended all the same.
        let is_unlisted_container = container.is_none() && workload.unit().is_none();
        let has_request_failed = inventory.failure.is_some();
        let belongs_to_engine = matches!(subject.key, SubjectKey::Container(..));
        if is_unlisted_container && (has_request_failed || belongs_to_engine) {
            subject.may_end = false;
        }
        Some(subject)
    }

    /// The directories of keelfs that are mounted in this table, sorted and separated by commas. A directory counts if
    /// it is of the live mount, or of an earlier mount at the same path.
    fn volumes_in(&self, table: &MountTable) -> String {
        let MountTable(entries) = table;
        let mounts = entries.iter().filter(|mount| mount.is_ours() && self.devices.contains(&mount.device));
        let directories: BTreeSet<_> = mounts.map(|mount| mount.root.to_string_lossy()).collect();
        Vec::from_iter(directories).join(", ")
    }

    fn has_deleted_volume(&self, pid: u32) -> bool {
        workloads::volume_inodes(pid, self.device).into_iter().any(self.is_deleted)
    }

    /// The key that identifies a running workload across restarts. `None`: only its volumes stay the same.
    fn key_of(&self, workload: &Workload, container: Option<&Container>) -> Option<SubjectKey> {
        let is_own =
            |key: &&SubjectKey| matches!(key, SubjectKey::Container(_, id) if workload.container_id() == Some(id));
        match (container, workload.unit()) {
            (Some(container), _) => key_of_container(container),
            (None, Some(unit)) => Some(SubjectKey::Unit(unit.into())),
            // No engine has listed the container. Docker may be down: with `live-restore`, its containers keep running.
            (None, None) if manager::has_systemd() && workload.is_of_docker() => {
                Some(SubjectKey::Container(Engine::Docker, workload.container_id()?.into()))
            }
            // An earlier check may have seen the container while its engine still answered.
            (None, None) => self.histories.keys().find(is_own).cloned(),
        }
    }

    /// What a running workload has lost, or wrongly sees in place of the live mount. `table` has its mounts.
    fn fault_of(
        &self,
        workload: &Workload,
        key: &SubjectKey,
        table: &MountTable,
        search: &mut Search,
    ) -> Option<Fault> {
        // The mount *fences* a process that has lost a lock or its writes: it refuses the changes of that process.
        if let Some(harm) = self.fenced.get(workload) {
            return Some(Fault::Loss(*harm));
        }

        let began = workload.began()?;
        // A new mount is ready for containers only when the bind mounts in `/etc/fstab` show it too. `binds_back_at` is
        // when the wait for that ended.
        let is_older_than_mount = self.binds_back_at.is_none_or(|back_at| began <= back_at);
        // A workload may see the local directory under the mount point, and not the mount.
        let sees_local_directory = match table.local_view(self.device) {
            // Its volume is that local directory, or is in it.
            Some(LocalView::Inside) => true,
            // Its volume is a directory above the mount point, such as `/srv`. A workload that started before the mount
            // may have missed it, and a restart can help. One that started later lacks the mount because its volume
            // leaves out the mounts below `/srv`. That is how the owner has set it up, and no fault.
            Some(LocalView::Above) => is_older_than_mount,
            None => false,
        };
        let has_wrong_volume = sees_local_directory || search.has_dead_volume(workload.main_process()?);

        // Find the processes that hold a dead mount. Listing their files takes long, so do it only if there is a sign
        // of a dead mount: the workload has a wrong volume, the mount is new or has just had an outage (`is_settling`),
        // or the workload has not worked since a mount failed.
        let is_suspect = has_wrong_volume || self.is_settling || self.histories.get(key) == Some(&History::Awaited);
        let mut affected = if is_suspect { workload.processes() } else { Vec::new() };
        affected.retain(|pid| search.holds_dead_mount(*pid));

        if !has_wrong_volume && affected.is_empty() {
            None
        } else if !is_older_than_mount {
            // The workload has started after the mount, so another start would give it the same wrong volume.
            Some(Fault::LastingVolume)
        } else if affected.iter().any(|pid| search.has_dead_open_file(*pid)) {
            // The workload has lost open files. For such a loss, the module `rules` has the workload killed.
            Some(Fault::Loss(Harm::DeadMount))
        } else {
            // The workload has lost nothing, so an orderly restart is enough to give it the live mount.
            Some(Fault::Volume)
        }
    }
}
