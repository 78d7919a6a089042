//! Reads cgroup v2, and decides which cgroups are workloads.
//!
//! A container is the innermost cgroup whose name has an id of 64 hexadecimal digits, as all OCI engines name them. A
//! listed service is the cgroup of that service, without the containers inside it.

use super::held_files::device_of;
use crate::host::containers;
use crate::host::mount_table::MountTable;
use keelfs_base::cgroup::container_id;
use keelfs_base::proc;
use std::fs;
use std::path::{Path, PathBuf};

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WorkloadKind {
    Container { id: String },
    Service { unit: String },
}

pub fn has_cgroups() -> bool {
    Hierarchy::find().is_some()
}

/// The number changes when a container or a service starts or ends.
pub fn cgroup_count() -> Option<u32> {
    let statistics = fs::read_to_string(Hierarchy::find()?.directory.join("cgroup.stat")).ok()?;
    proc::field(&statistics, "nr_descendants")?.parse().ok()
}

/// A mount of cgroup v2.
pub(super) struct Hierarchy {
    pub(super) directory: PathBuf,
    /// The cgroup that the mount point shows, as a path in our cgroup namespace.
    pub(super) root: PathBuf,
}

impl Hierarchy {
    /// Finds the mount that shows the most cgroups.
    pub(super) fn find() -> Option<Hierarchy> {
        let MountTable(mut mounts) = MountTable::own();
        mounts.retain(|mount| mount.fs_type == "cgroup2");
        // A root that begins with `/..` is outside our cgroup namespace, and does not tell where our cgroups are.
        mounts.retain(|mount| !mount.root.starts_with("/.."));
        // If the mount point has another device, a later mount covers this one.
        mounts.retain(|mount| device_of(&mount.path) == Some(mount.device));
        let widest = mounts.into_iter().min_by_key(|mount| mount.root.components().count())?;
        Some(Hierarchy { directory: widest.path, root: widest.root })
    }
}

/// The workload to which the cgroup at `path` belongs.
pub(super) fn classify<'p>(path: &'p Path, listed: &[String]) -> Option<(&'p Path, WorkloadKind)> {
    // Such a cgroup is outside our cgroup namespace.
    if path.starts_with("/..") {
        return None;
    }
    // The innermost cgroup comes first.
    let named: Vec<_> = path.ancestors().filter_map(|cgroup| Some((cgroup, cgroup.file_name()?.to_str()?))).collect();
    if let Some((cgroup, id)) = named.iter().find_map(|(cgroup, name)| Some((*cgroup, container_id(name)?))) {
        return Some((cgroup, WorkloadKind::Container { id: id.into() }));
    }

    // The service is the outermost cgroup that is not a slice. Units further down belong to another instance of
    // systemd: that of a user, or of a nested machine.
    let (cgroup, name) = named.iter().rfind(|(_, name)| !name.ends_with(".slice"))?;
    // systemd puts `_` before a name that could be that of one of the kernel's files in a cgroup, such as
    // `cpu.service`.
    let unit = name.strip_prefix('_').unwrap_or(name);
    is_listed_service(unit, listed).then(|| (*cgroup, WorkloadKind::Service { unit: unit.into() }))
}

/// The list may name an instance such as `web@1.service` by its template, `web@.service`.
fn is_listed_service(unit: &str, listed: &[String]) -> bool {
    let Some(name) = unit.strip_suffix(".service") else { return false };
    if containers::must_keep_running(unit) {
        return false;
    }
    let template = name.split_once('@').map(|(stem, _instance)| format!("{stem}@.service"));
    listed.iter().any(|entry| entry == unit || Some(entry) == template.as_ref())
}

/// `enters` decides by the name of a lower cgroup whether it is searched.
pub(super) fn processes_below(cgroup: &Path, enters: &dyn Fn(&str) -> bool) -> Vec<u32> {
    let mut processes = Vec::new();
    let mut pending = vec![cgroup.to_owned()];
    while let Some(cgroup) = pending.pop() {
        let text = fs::read_to_string(cgroup.join("cgroup.procs")).unwrap_or_default();
        processes.extend(text.lines().filter_map(|line| line.parse::<u32>().ok()));
        for entry in fs::read_dir(cgroup).into_iter().flatten().flatten() {
            if entry.file_type().is_ok_and(|kind| kind.is_dir()) && enters(&entry.file_name().to_string_lossy()) {
                pending.push(entry.path());
            }
        }
    }
    processes
}

#[cfg(test)]
mod tests {
    use super::*;

    /// The cgroup of the workload, with `ID` for the id of a container.
    fn workload(path: &str) -> Option<String> {
        let id = "0123456789abcdef".repeat(4);
        let listed = ["backup", "web@", "docker", "ssh", "user@", "cpu"].map(|name| format!("{name}.service"));
        let path = path.replace("ID", &id);
        classify(Path::new(&path), &listed).map(|(cgroup, _)| cgroup.to_string_lossy().replace(&id, "ID"))
    }

    #[test]
    fn the_containers_of_all_engines_and_the_listed_services_are_workloads() {
        for cgroup in [
            "/docker/ID",
            "/system.slice/docker-ID.scope",
            "/machine.slice/libpod-ID.scope",
            "/kubepods.slice/kubepods-pod1.slice/cri-containerd-ID.scope",
            "/system.slice/containerd.service/kubepods-pod1.slice:cri-containerd:ID",
            "/system.slice/backup.service/libpod-payload-ID",
            "/docker/ID/docker/ID",
            "/system.slice/backup.service",
            "/system.slice/_cpu.service",
            "/system.slice/system-web.slice/web@1.service",
        ] {
            assert_eq!(workload(cgroup).as_deref(), Some(cgroup));
            assert_eq!(workload(&format!("{cgroup}/inner")).as_deref(), Some(cgroup));
        }
    }

    #[test]
    fn logins_engines_and_other_services_are_no_workloads() {
        for cgroup in [
            "/",
            "/init.scope",
            "/../docker/ID",
            "/docker/ID0",
            "/machine.slice/libpod-conmon-ID.scope",
            "/system.slice/ID.service",
            "/system.slice/docker.service",
            "/system.slice/ssh.service",
            "/system.slice/web.service",
            "/user.slice/user-0.slice/session-1.scope",
            "/user.slice/user-0.slice/user@0.service/app.slice/backup.service",
        ] {
            assert_eq!(workload(cgroup), None, "{cgroup}");
        }
    }
}
