//! Finds the *workloads* of this machine, its containers and listed services, and the files that their processes hold.
//!
//! When a process has lost a lock or its mount, keelfs must end the whole program, which its supervisor then starts
//! again. Each container and service has a cgroup, such as `/system.slice/docker-ID.scope`. So keelfs uses cgroup v2 to
//! find the processes that belong together, and to kill them. That works in the same way for all container engines.
//!
//! A *container* is the innermost cgroup whose name has an id of 64 hexadecimal digits, as all OCI engines name them.
//! A *listed service* is the cgroup of a service that the administrator has named in `/etc/keelfs/containers`, without
//! the containers inside it.
//!
//! Workloads may be killed, so these never count as workloads: a login, a container engine, and a cgroup that contains
//! process 1, this process, a node, a mount, or a process outside our pid namespace.
//!
//! Nothing here sends a request to a mount, because a mount may wait for its cluster without a limit.

use super::containers;
use super::mount_table::{Device, MountTable};
use crate::cgroup::{self, container_id};
use crate::fs::{Ino, SNAPSHOTS_NAME};
use crate::fuse::table::MountInfo;
use crate::machine::process::children::{Daemon, Service};
use crate::proc;
use procfs_core::FromRead;
use procfs_core::process::Stat;
use rustix::fs::{AtFlags, CWD, StatxFlags, statx};
use rustix::process::{Pid, Signal, kill_process};
use std::collections::BTreeSet;
use std::path::{Path, PathBuf};
use std::time::Duration;
use std::{fmt, fs, io};

/// The length of a container's id as engines show it.
const SHORT_ID_DIGITS: usize = 12;
/// The unit of times in `/proc`.
const TICK: Duration = Duration::from_millis(10);
const DOCKER_CONTAINERS: &str = "/var/lib/docker/containers";

/// A container or a listed service that has processes.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Workload {
    /// The directory of the cgroup.
    cgroup: PathBuf,
    kind: WorkloadKind,
}

#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum WorkloadKind {
    Container { id: String },
    Service { unit: String },
}

impl Workload {
    /// All workloads that have a process. Empty without cgroup v2.
    pub fn all() -> Vec<Workload> {
        let Some(hierarchy) = Hierarchy::find() else { return Vec::new() };
        let listed = containers::units();
        let found: BTreeSet<_> = proc::processes().filter_map(|pid| hierarchy.workload_of(pid, &listed)).collect();
        found.into_iter().filter(|workload| !workload.is_protected()).collect()
    }

    /// The workload to which a process belongs. `pid` may also be that of a thread.
    pub fn of_process(pid: u32) -> Option<Workload> {
        Hierarchy::find()?.workload_of(pid, &containers::units()).filter(|workload| !workload.is_protected())
    }

    /// The unit of a listed service.
    pub fn unit(&self) -> Option<&str> {
        match &self.kind {
            WorkloadKind::Container { .. } => None,
            WorkloadKind::Service { unit } => Some(unit),
        }
    }

    pub fn container_id(&self) -> Option<&str> {
        match &self.kind {
            WorkloadKind::Container { id } => Some(id),
            WorkloadKind::Service { .. } => None,
        }
    }

    pub fn is_of_docker(&self) -> bool {
        self.container_id().and_then(name_in_docker).is_some()
    }

    /// Whether the workload is frozen, as by `docker pause`. The runtime crun does not freeze the container's cgroup
    /// itself, but a child of that cgroup with the name `container`.
    pub fn is_paused(&self) -> bool {
        let is_frozen = |file| fs::read(self.cgroup.join(file)).is_ok_and(|value| value.starts_with(b"1"));
        is_frozen("cgroup.freeze") || is_frozen("container/cgroup.freeze")
    }

    /// The processes of the workload, without those of the containers inside it.
    pub fn processes(&self) -> Vec<u32> {
        processes_below(&self.cgroup, &|name| container_id(name).is_none())
    }

    /// The oldest process: process 1 of a container.
    pub fn main_process(&self) -> Option<u32> {
        let started = self.processes().into_iter().filter_map(|pid| Some((start_of(pid)?, pid)));
        started.min().map(|(_, pid)| pid)
    }

    /// The start of the main process, as time since the boot (`CLOCK_BOOTTIME`).
    pub fn began(&self) -> Option<Duration> {
        self.processes().into_iter().filter_map(start_of).min()
    }

    /// Send SIGKILL to all its processes, also to those of the containers inside it. Does not wait.
    pub fn kill(&self) -> io::Result<()> {
        let file = fs::OpenOptions::new().write(true).open(self.cgroup.join("cgroup.kill"));
        match file {
            Ok(mut file) => io::Write::write_all(&mut file, b"1"),
            // Linux before 5.14, or the workload has ended.
            Err(why) if why.kind() == io::ErrorKind::NotFound => self.kill_each_process(),
            Err(why) => Err(why),
        }
    }

    fn kill_each_process(&self) -> io::Result<()> {
        for pid in self.all_processes().into_iter().filter_map(|pid| Pid::from_raw(pid as i32)) {
            match kill_process(pid, Signal::KILL) {
                Ok(()) | Err(rustix::io::Errno::SRCH) => {}
                Err(why) => return Err(why.into()),
            }
        }
        Ok(())
    }

    fn all_processes(&self) -> Vec<u32> {
        processes_below(&self.cgroup, &|_| true)
    }

    /// Whether the cgroup contains a process that keelfs must never kill.
    fn is_protected(&self) -> bool {
        let is_keelfs = |pid| [Service::AnyNode, Service::AnyMount].iter().any(|any| Daemon::open(pid, any).is_some());
        // The kernel lists a process outside our pid namespace as 0.
        let is_foreign_or_init = |pid: u32| pid == 0 || pid == 1;
        self.all_processes()
            .into_iter()
            .any(|pid| is_foreign_or_init(pid) || pid == std::process::id() || is_keelfs(pid))
    }
}

/// `service backup.service`, `container web (0123456789ab)`, or `container 0123456789ab (nginx)`. Reads files, so take
/// the name before the workload ends.
impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let id = match &self.kind {
            WorkloadKind::Service { unit } => return write!(f, "service {unit}"),
            WorkloadKind::Container { id } => id,
        };
        let short = &id[..SHORT_ID_DIGITS];
        if let Some(name) = name_in_docker(id) {
            return write!(f, "container {name} ({short})");
        }
        match self.main_process().and_then(program_of) {
            Some(program) => write!(f, "container {short} ({program})"),
            None => write!(f, "container {short}"),
        }
    }
}

/// The name of a container, from Docker's files. `None`: Docker has no such container.
fn name_in_docker(id: &str) -> Option<String> {
    let text = fs::read(Path::new(DOCKER_CONTAINERS).join(id).join("config.v2.json")).ok()?;
    let settings: serde_json::Value = serde_json::from_slice(&text).ok()?;
    Some(settings["Name"].as_str()?.trim_start_matches('/').escape_debug().to_string())
}

/// Whether workloads can be found on this machine.
pub fn has_cgroups() -> bool {
    Hierarchy::find().is_some()
}

/// How many cgroups exist. The number changes when a container or a service starts or ends.
pub fn cgroup_count() -> Option<u32> {
    let statistics = fs::read_to_string(Hierarchy::find()?.directory.join("cgroup.stat")).ok()?;
    proc::field(&statistics, "nr_descendants")?.parse().ok()
}

/// A mount of cgroup v2.
struct Hierarchy {
    /// The mount point, such as `/sys/fs/cgroup`.
    directory: PathBuf,
    /// The cgroup that the mount point shows, as a path in our cgroup namespace.
    root: PathBuf,
}

impl Hierarchy {
    /// Finds the mount that shows the most cgroups.
    fn find() -> Option<Hierarchy> {
        let MountTable(mut mounts) = MountTable::own();
        mounts.retain(|mount| mount.fs_type == "cgroup2");
        // A root that begins with `/..` is outside our cgroup namespace, and does not tell where our cgroups are.
        mounts.retain(|mount| !mount.root.starts_with("/.."));
        // If the mount point has another device, a later mount covers this one.
        mounts.retain(|mount| device_of(&mount.path) == Some(mount.device));
        let widest = mounts.into_iter().min_by_key(|mount| mount.root.components().count())?;
        Some(Hierarchy { directory: widest.path, root: widest.root })
    }

    fn workload_of(&self, pid: u32, listed: &[String]) -> Option<Workload> {
        let path = cgroup::of(pid)?;
        let (cgroup, kind) = classify(Path::new(&path), listed)?;
        Some(Workload { cgroup: self.directory.join(cgroup.strip_prefix(&self.root).ok()?), kind })
    }
}

/// The cgroup and the kind of the workload to which the cgroup at `path` belongs. `listed` has the listed units.
fn classify<'p>(path: &'p Path, listed: &[String]) -> Option<(&'p Path, WorkloadKind)> {
    // Such a cgroup is outside our cgroup namespace.
    if path.starts_with("/..") {
        return None;
    }
    // The cgroup and its ancestors, each with its name, the innermost first.
    let named: Vec<_> = path.ancestors().filter_map(|cgroup| Some((cgroup, cgroup.file_name()?.to_str()?))).collect();
    if let Some((cgroup, id)) = named.iter().find_map(|(cgroup, name)| Some((*cgroup, container_id(name)?))) {
        return Some((cgroup, WorkloadKind::Container { id: id.into() }));
    }

    // systemd groups its units in slices, so the service is the outermost cgroup that is not a slice. Units further
    // down belong to another instance of systemd: that of a user, or of a nested machine.
    let (cgroup, name) = named.iter().rfind(|(_, name)| !name.ends_with(".slice"))?;
    // systemd puts `_` before a name that could be that of one of the kernel's files in a cgroup, such as
    // `cpu.service`.
    let unit = name.strip_prefix('_').unwrap_or(name);
    is_listed_service(unit, listed).then(|| (*cgroup, WorkloadKind::Service { unit: unit.into() }))
}

/// Whether the unit is a listed service that keelfs may kill. The list may name an instance such as `web@1.service` by
/// its template, `web@.service`.
fn is_listed_service(unit: &str, listed: &[String]) -> bool {
    let Some(name) = unit.strip_suffix(".service") else { return false };
    if containers::must_keep_running(unit) {
        return false;
    }
    let template = name.split_once('@').map(|(stem, _instance)| format!("{stem}@.service"));
    listed.iter().any(|entry| entry == unit || Some(entry) == template.as_ref())
}

/// The processes in a cgroup and below it. `enters` decides by the name of a lower cgroup whether it is searched.
fn processes_below(cgroup: &Path, enters: &dyn Fn(&str) -> bool) -> Vec<u32> {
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

/// Something by which a process holds a file system: a mount, an open file, a mapping, or a directory that it is in.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DeviceUse {
    pub device: Device,
    /// A path through `/proc` by which keelfs can reach the held file or mount.
    pub link: PathBuf,
    /// The path of a mount, as the process that holds it sees it. `None`: a file or a directory is held.
    pub mount_point: Option<PathBuf>,
}

impl DeviceUse {
    /// Whether this mount only repeats one of the machine's mounts, `originals`. Such a mount is no *volume*: a
    /// directory of the tree that was mounted for a container to use. A repeated mount has the device of the original,
    /// and its path ends in the original's path: `/srv/shared` in a copy of the machine's mount namespace, or
    /// `/host/srv/shared` in a container that sees all files of the machine.
    pub fn mirrors(&self, originals: &[DeviceUse]) -> bool {
        let Some(point) = &self.mount_point else { return false };
        let originals = originals.iter().filter(|original| original.device == self.device);
        let mut paths = originals.filter_map(|original| original.mount_point.as_ref()?.strip_prefix("/").ok());
        paths.any(|path| point.ends_with(path))
    }
}

/// The name of a process, safe to print.
pub fn program_of(pid: u32) -> Option<String> {
    let name = fs::read(format!("/proc/{pid}/comm")).ok()?;
    Some(String::from_utf8_lossy(&name).trim_end().escape_debug().to_string())
}

/// Identifies a namespace of a process. `kind` is `net`, for example. `None`: the process has ended.
pub fn namespace_of(pid: u32, kind: &str) -> Option<PathBuf> {
    directory_of(pid).join("ns").join(kind).read_link().ok()
}

pub fn table_of(pid: u32) -> MountTable {
    MountTable::of(&directory_of(pid))
}

/// The keelfs mounts that a process sees, dead or alive.
pub fn mounts_of(pid: u32) -> Vec<DeviceUse> {
    let process = &directory_of(pid);
    let as_use = |mount: MountInfo| {
        let link = process.join("root").join(mount.path.strip_prefix("/").ok()?);
        Some(DeviceUse { device: mount.device, link, mount_point: Some(mount.path) })
    };
    MountTable::of(process).0.into_iter().filter(MountInfo::is_ours).filter_map(as_use).collect()
}

/// The inodes that a process has as volumes from the keelfs mount with this device. The caller can check whether they
/// still exist: a volume stays with its inode, even if a restore gives the volume's path to another inode.
pub fn volume_inodes(pid: u32, device: Device) -> Vec<Ino> {
    // Volumes in `.snapshots` are left out, because there the kernel has other inode numbers than the cluster.
    let is_in_snapshots = |mount: &MountInfo| mount.root.iter().any(|name| name.as_encoded_bytes() == SNAPSHOTS_NAME);
    // The entries of the table are needed besides `mounts_of` below, because a `DeviceUse` lacks the mount's root.
    let MountTable(mut wanted_entries) = table_of(pid);
    wanted_entries.retain(|entry| entry.device == device && !is_in_snapshots(entry));
    let is_wanted =
        |volume: &DeviceUse| wanted_entries.iter().any(|entry| volume.mount_point.as_ref() == Some(&entry.path));

    // The `statx` below must send no request to a keelfs mount. For a volume at `/data`, the kernel resolves the path
    // in the container's own file system, and has the inode number of the volume's root in memory. But for a second
    // volume at `/data/logs`, it would look up `logs` in the keelfs mount at `/data`. So nested volumes are left out.
    let mounts = mounts_of(pid);
    let is_nested =
        |volume: &DeviceUse| mounts.iter().any(|outer| outer != volume && volume.link.starts_with(&outer.link));

    let of_machine = mounts_of(std::process::id());
    let volumes = mounts.iter().filter(|mount| is_wanted(mount) && !is_nested(mount) && !mount.mirrors(&of_machine));

    // The path of a volume leads to another device if a later mount covers the volume.
    let found = volumes.filter_map(|volume| statx(CWD, &volume.link, AtFlags::STATX_DONT_SYNC, StatxFlags::INO).ok());
    found.filter(|file| (file.stx_dev_major, file.stx_dev_minor) == device).map(|file| Ino(file.stx_ino)).collect()
}

/// The root, the working directory, the open files and the mappings of a process, on all file systems.
pub fn files_of(pid: u32) -> Vec<DeviceUse> {
    let process = directory_of(pid);
    let open = fs::read_dir(process.join("fd")).into_iter().flatten().flatten().map(|entry| entry.path());
    let links = [process.join("root"), process.join("cwd")].into_iter().chain(open);
    let files = links.filter_map(|link| Some((device_of(&link)?, link)));

    let maps = fs::read(process.join("maps")).unwrap_or_default();
    let maps = String::from_utf8_lossy(&maps);
    let mappings = maps.lines().filter_map(|line| mapping(pid, line));
    files.chain(mappings).map(|(device, link)| DeviceUse { device, link, mount_point: None }).collect()
}

/// The device of a mapped file, and the link to that file, from a line of `/proc/PID/maps` such as
/// `00400000-00452000 r-xp 00000000 08:02 173521 /usr/bin/program`. `None` for a mapping without a file.
///
/// The crate procfs is not used, because it would fail for all mappings if one path is not UTF-8.
fn mapping(pid: u32, line: &str) -> Option<(Device, PathBuf)> {
    let mut fields = line.split(' ');
    let (start, end) = fields.next()?.split_once('-')?;
    // The permissions and the offset come before the device.
    let (major, minor) = fields.nth(2)?.split_once(':')?;
    let device = (u32::from_str_radix(major, 16).ok()?, u32::from_str_radix(minor, 16).ok()?);

    // The names in `map_files` have no leading zeros.
    let start = start.trim_start_matches('0');
    let end = end.trim_start_matches('0');
    (device != (0, 0)).then(|| (device, format!("/proc/{pid}/map_files/{start}-{end}").into()))
}

/// The device of the file at a path. For the last part of the path, this uses only what the kernel has in memory.
pub fn device_of(path: &Path) -> Option<Device> {
    let found = statx(CWD, path, AtFlags::STATX_DONT_SYNC | AtFlags::NO_AUTOMOUNT, StatxFlags::empty()).ok()?;
    Some((found.stx_dev_major, found.stx_dev_minor))
}

/// The directory in `/proc` that shows the files and mounts of a process. That is `/proc/PID`, unless the first thread
/// of the process has ended. Then only the directories of the remaining threads show them.
fn directory_of(pid: u32) -> PathBuf {
    let process = PathBuf::from(format!("/proc/{pid}"));
    let has_ended = |thread: &Path| thread.join("ns/mnt").read_link().is_err();
    if !has_ended(&process) {
        return process;
    }
    let mut threads = fs::read_dir(process.join("task")).into_iter().flatten().flatten().map(|entry| entry.path());
    threads.find(|thread| !has_ended(thread)).unwrap_or(process)
}

/// When a process has started, as time since the boot.
fn start_of(pid: u32) -> Option<Duration> {
    let ticks = Stat::from_file(format!("/proc/{pid}/stat")).ok()?.starttime;
    Some(Duration::from_millis(ticks * TICK.as_millis() as u64))
}

/// Whether the device belongs to another file system than keelfs, according to the mounts of the process or of this
/// machine. The kernel reuses device numbers, so the number of a former keelfs mount may mean something else by now.
pub fn is_other_file_system(pid: u32, device: Device) -> bool {
    let tables = [table_of(pid), MountTable::own()];
    tables.iter().flat_map(|table| &table.0).any(|mount| mount.device == device && !mount.is_ours())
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
