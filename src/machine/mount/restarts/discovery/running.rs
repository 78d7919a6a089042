//! Decides whether a workload uses the mount, and whether it needs a restart.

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
    /// `None`: the workload does not use the mount, or its state is not clear yet.
    pub(super) fn running(&self, workload: &Workload, inventory: &Inventory, search: &mut Search) -> Option<Subject> {
        let pid = workload.main_process()?;
        let began = workload.began()?;
        let table = workloads::table_of(pid);
        let volumes = self.volumes_in(&table);
        let container = inventory.containers.iter().find(|container| workload.container_id() == Some(&container.id));
        let key = self.key_of(workload, container).unwrap_or(SubjectKey::Volumes(volumes.clone()));

        // A container also depends on the mount if it shares a namespace of a container that uses the mount: its
        // *provider*.
        let is_provider = |other: &&Container| container.is_some_and(|own| own.joins(other)) && self.is_user(other);
        let providers: Vec<_> = inventory.containers.iter().filter(is_provider).collect();
        let has_old_namespace = container.is_some_and(|own| providers.iter().any(|provider| own.is_left_by(provider)));
        // A service needs no volume to count as a user, because the administrator has listed it.
        let may_use_mount = !volumes.is_empty() || !providers.is_empty() || workload.unit().is_some();

        let fault = self.fault_of(workload, &key, &table, search).or(has_old_namespace.then_some(Fault::Namespace));
        let state = match fault {
            None if !may_use_mount => return None,
            _ if container.is_some_and(|container| !container.runs()) => SubjectState::Changing,
            Some(fault) => SubjectState::Faulty(fault),
            None if workload.is_paused() => return None,
            None if self.has_deleted_volume(pid) => SubjectState::Faulty(Fault::DeletedVolume),
            None if since_boot() >= began + STABLE_TIME => SubjectState::Works,
            // While a container starts, it still has the mounts of the host, which would pass for its volumes, and so
            // give it a wrong key.
            None if matches!(key, SubjectKey::Volumes(_)) && !self.histories.contains_key(&key) => return None,
            None => SubjectState::Young,
        };
        let mut subject = Subject::new(key, state, Some(workload.clone()), container.cloned());

        // Only the engine knows the label that forbids restarts, so a container must not be ended while the answer of
        // its engine is missing. A container of neither engine, as with Kubernetes, is never listed, and may be ended
        // all the same.
        let is_unlisted_container = container.is_none() && workload.unit().is_none();
        let has_request_failed = inventory.failure.is_some();
        let belongs_to_engine = matches!(subject.key, SubjectKey::Container(..));
        if is_unlisted_container && (has_request_failed || belongs_to_engine) {
            subject.may_end = false;
        }
        Some(subject)
    }

    fn volumes_in(&self, table: &MountTable) -> String {
        let MountTable(entries) = table;
        let mounts = entries.iter().filter(|mount| mount.is_ours() && self.devices.contains(&mount.device));
        let directories: BTreeSet<_> = mounts.map(|mount| mount.root.to_string_lossy()).collect();
        Vec::from_iter(directories).join(", ")
    }

    fn has_deleted_volume(&self, pid: u32) -> bool {
        workloads::volume_inodes(pid, self.device).into_iter().any(self.is_deleted)
    }

    /// `None`: only the workload's volumes stay the same across restarts.
    fn key_of(&self, workload: &Workload, container: Option<&Container>) -> Option<SubjectKey> {
        let is_own =
            |key: &&SubjectKey| matches!(key, SubjectKey::Container(_, id) if workload.container_id() == Some(id));
        match (container, workload.unit()) {
            (Some(container), _) => key_of_container(container),
            (None, Some(unit)) => Some(SubjectKey::Unit(unit.into())),
            // Docker may be down: with `live-restore`, its containers keep running.
            (None, None) if manager::has_systemd() && workload.is_of_docker() => {
                Some(SubjectKey::Container(Engine::Docker, workload.container_id()?.into()))
            }
            // An earlier check may have seen the container while its engine still answered.
            (None, None) => self.histories.keys().find(is_own).cloned(),
        }
    }

    fn fault_of(
        &self,
        workload: &Workload,
        key: &SubjectKey,
        table: &MountTable,
        search: &mut Search,
    ) -> Option<Fault> {
        if let Some(harm) = self.fenced.get(workload) {
            return Some(Fault::Loss(*harm));
        }

        let began = workload.began()?;
        let is_older_than_mount = self.binds_back_at.is_none_or(|back_at| began <= back_at);
        let sees_local_directory = match table.local_view(self.device) {
            Some(LocalView::Inside) => true,
            // A workload that started before the mount may have missed it, and a restart can help. One that started
            // later lacks the mount because its volume leaves out the mounts below it. That is how the owner has set it
            // up, and no fault.
            Some(LocalView::Above) => is_older_than_mount,
            None => false,
        };
        let has_wrong_volume = sees_local_directory || search.has_dead_volume(workload.main_process()?);

        // Listing the files of the processes takes long, so do it only if there is a sign of a dead mount.
        let is_suspect = has_wrong_volume || self.is_settling || self.histories.get(key) == Some(&History::Awaited);
        let mut affected = if is_suspect { workload.processes() } else { Vec::new() };
        affected.retain(|pid| search.holds_dead_mount(*pid));

        if !has_wrong_volume && affected.is_empty() {
            None
        } else if !is_older_than_mount {
            // Another start would give the workload the same wrong volume.
            Some(Fault::LastingVolume)
        } else if affected.iter().any(|pid| search.has_dead_open_file(*pid)) {
            Some(Fault::Loss(Harm::DeadMount))
        } else {
            Some(Fault::Volume)
        }
    }
}
