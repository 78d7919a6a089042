//! Lets each mount announce what it shows, and refuses a mount that *overlaps* another: that shows the same files.
//!
//! The kernel takes two mounts of the same tree for two file systems. So `cp` from one mount to the other does not
//! notice that it copies a file onto itself, and empties the file, and `mv` deletes it. Read-only mounts are no
//! exception, because a remount can make them writable.
//!
//! The kernel's table of mounts does not say which cluster and directory a mount shows, and asking a mount may block.
//! So the process of each mount *announces* that: it holds an abstract Unix socket named `keelfs/DEVICE/DIRECTORY`.
//! `DIRECTORY` consists of hashes of the cluster's id and of the mounted path. `DEVICE` is the mount's device number,
//! such as `0:52`.
//!
//! Other processes only read the socket's name in `/proc/net/unix`. The socket vanishes with its process, so it also
//! shows that the mount's process runs, and answers the kernel. A mount that still waits for its cluster has only a
//! *claim*: a socket whose name begins with `keelfs-claim` instead. A mount whose directory was moved claims the new
//! path too.
//!
//! A container with its own network sees no announcement of its machine, and the machine none of the container. So a
//! new mount asks each unannounced mount for its [`Origin`]. A mount that does not answer is taken to overlap nothing:
//! otherwise a hung mount of any cluster would prevent all new ones.
//!
//! `/proc/net/unix` is parsed by hand, because the crate procfs fails if any socket has a name that is not UTF-8.

use crate::error::{Context, ExitError, ExitResult};
use crate::host::mount_table::{Device, MountTable};
use crate::mounted_path::origin_at;
use keelfs_fuse::table::{self, MountInfo, parse_device};
use keelfs_fuse::{MountOptions, Namespace, Origin, Unserved};
use std::collections::BTreeSet;
use std::io::ErrorKind;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

/// How many components of a path are announced, because the name of a socket has only 107 bytes. Directories that
/// differ only deeper than this count as the same.
const DEPTH_MAX: usize = 12;
const ANNOUNCEMENT: &str = "keelfs";
const CLAIM: &str = "keelfs-claim";
/// The `DIRECTORY` of a mount with the option `nosharecache`. No hash begins like this, so no other mount is refused
/// because of this one.
const OVERLAPS_NOTHING: &str = "nosharecache";
const FIRST_PROCESS: &str = "/proc/1";
/// Keeps a stopped process from blocking all mounts.
const MOUNTING_TIMEOUT: Duration = Duration::from_secs(10);
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// A directory of a cluster, and the place where it is or will be mounted.
#[derive(Clone)]
pub struct MountedDirectory {
    cluster: Uuid,
    /// The `DIRECTORY` in the socket's name: a short hash of the cluster's id, followed by one for each component of
    /// the path. So the text for a directory begins with the text for its parent.
    hashed_path: String,
    at: PathBuf,
}

impl MountedDirectory {
    /// `scope` is the directory of a scoped certificate, or empty. `path` begins there.
    pub fn new(cluster: Uuid, scope: &[u8], path: &str, at: &Path) -> MountedDirectory {
        let hashed_path = hashed_path(cluster, scope, path.as_bytes());
        MountedDirectory { cluster, hashed_path, at: at.into() }
    }

    pub(super) fn moved_to(&self, scope: &[u8], path: &[u8]) -> MountedDirectory {
        MountedDirectory { hashed_path: hashed_path(self.cluster, scope, path), ..self.clone() }
    }

    /// Whether this mount is safe from overlaps only as long as its directory shares no file with another one. A mount
    /// of the whole tree tolerates no other mount, and one with `nosharecache` tolerates all.
    pub(super) fn is_part_of_tree(&self) -> bool {
        self.hashed_path != OVERLAPS_NOTHING && self.hashed_path != hashed_path(self.cluster, b"", b"")
    }

    /// Mounts with `nosharecache` are left out.
    pub(super) fn devices_of_cluster(&self) -> Vec<Device> {
        self.moved_to(b"", b"").overlapping_devices()
    }

    pub fn with_options(self, options: &MountOptions) -> MountedDirectory {
        if options.may_overlap { MountedDirectory { hashed_path: OVERLAPS_NOTHING.into(), ..self } } else { self }
    }

    /// Calls `mount` with the namespace, unless a mount there overlaps this one. The claim lasts as long as the
    /// returned socket exists.
    pub(super) fn claim(
        &self,
        namespace: Namespace,
        mount: impl FnOnce(Namespace) -> ExitResult<Unserved>,
    ) -> ExitResult<(Unserved, Option<UnixDatagram>)> {
        // A boot makes its mounts at the same time, and neither would find the other.
        let _mounting = self.wait_for_other_mounts();
        namespace.run(|| self.check_new()).context(|| "cannot enter the namespace".into())??;
        let mounted = mount(namespace)?;
        let claim = mounted.device().and_then(|device| self.claim_socket(device));
        Ok((mounted, claim))
    }

    pub(super) fn claim_socket(&self, device: Device) -> Option<UnixDatagram> {
        self.socket(CLAIM, device)
    }

    /// Announces the mount, for as long as the result exists.
    pub(super) fn announce(&self, device: Device) -> Option<UnixDatagram> {
        self.socket(ANNOUNCEMENT, device)
    }

    /// Fails if a mount that the programs of this thread's namespace will see beside this one overlaps it. This may
    /// block for some seconds.
    fn check_new(&self) -> ExitResult {
        if self.hashed_path == OVERLAPS_NOTHING {
            return Ok(());
        }
        self.check(&[])?;

        let table = MountTable::own();
        let mut asked: BTreeSet<Device> = sockets().into_iter().map(|socket| socket.device).collect();
        asked.retain(|device| table.0.iter().any(|mount| mount.device == *device));
        let here = table.0.iter().filter(|mount| mount.path != self.at).map(|mount| (mount, mount.path.clone()));
        let of_machine = self.mounts_of_machine(&table);
        let outside = of_machine.iter().map(|mount| (mount, path_from_container(mount)));

        let user = rustix::process::geteuid().as_raw();
        for (mount, path) in here.chain(outside).filter(|(mount, _)| mount.is_ours() && mount.admits(user)) {
            let is_first_of_device = asked.insert(mount.device);
            if is_first_of_device && origin_at(path).is_some_and(|origin| self.overlaps_origin(&origin)) {
                return Err(refusal(&mount.path));
            }
        }
        Ok(())
    }

    /// The mounts that only process 1 has, if the kernel will pass this mount on to that process. That is so in a
    /// container that has a shared volume, and the pid namespace of its machine.
    fn mounts_of_machine(&self, own: &MountTable) -> Vec<MountInfo> {
        let above = own.0.iter().filter(|mount| self.at.starts_with(&mount.path));
        let parent = above.max_by_key(|mount| mount.path.as_os_str().len());
        let Some(group) = parent.and_then(|parent| parent.peer_group) else { return Vec::new() };

        let MountTable(mut mounts) = MountTable::of(Path::new(FIRST_PROCESS));
        let is_passed_on = mounts.iter().any(|mount| mount.peer_group == Some(group));
        mounts.retain(|mount| is_passed_on && own.0.iter().all(|known| known.device != mount.device));
        mounts
    }

    fn overlaps_origin(&self, origin: &Origin) -> bool {
        !origin.may_overlap && self.overlaps(&hashed_path(Uuid::from_u128(origin.cluster), b"", &origin.directory))
    }

    fn check(&self, ignored: &[Device]) -> ExitResult {
        self.overlapping_point(ignored).map_or(Ok(()), |other| Err(refusal(&other)))
    }

    /// The private mount of another user does not count, because this user's programs cannot reach it.
    pub(super) fn overlapping_point(&self, ignored: &[Device]) -> Option<PathBuf> {
        let devices = self.overlapping_devices();
        let user = rustix::process::geteuid().as_raw();
        let MountTable(mut mounts) = MountTable::own();
        mounts.retain(|mount| mount.is_ours() && devices.contains(&mount.device) && mount.admits(user));
        let other = mounts.into_iter().find(|mount| mount.path != self.at && !ignored.contains(&mount.device))?;
        Some(other.path)
    }

    fn overlapping_devices(&self) -> Vec<Device> {
        sockets().into_iter().filter(|other| self.overlaps(&other.hashed_path)).map(|other| other.device).collect()
    }

    /// Fails if a new mount would be refused, after the present one and those at the `replaced` points have ended.
    pub fn check_remount(&self, replaced: &[PathBuf]) -> ExitResult {
        let MountTable(mut mounts) = MountTable::own();
        mounts.retain(|mount| mount.path == self.at || replaced.contains(&mount.path));
        let ignored: Vec<Device> = mounts.iter().map(|mount| mount.device).collect();
        self.check(&ignored)
    }

    pub fn point(&self) -> &Path {
        &self.at
    }

    /// Fails if this mount would be refused after `other` has been made.
    pub fn check_beside(&self, other: &MountedDirectory) -> ExitResult {
        if self.at != other.at && self.overlaps(&other.hashed_path) { Err(refusal(&other.at)) } else { Ok(()) }
    }

    fn overlaps(&self, other: &str) -> bool {
        let is_nested = self.hashed_path.starts_with(other) || other.starts_with(&self.hashed_path);
        is_nested && other != OVERLAPS_NOTHING
    }

    /// Waits until no other process is mounting this cluster. Others then wait until the result is dropped.
    fn wait_for_other_mounts(&self) -> Option<UnixDatagram> {
        let deadline = Instant::now() + MOUNTING_TIMEOUT;
        loop {
            match bind(&format!("keelfs-mounting/{}", self.cluster)) {
                Err(why) if why.kind() == ErrorKind::AddrInUse && Instant::now() < deadline => {
                    std::thread::sleep(POLL_INTERVAL)
                }
                bound => return bound.ok(),
            }
        }
    }

    fn socket(&self, kind: &str, (major, minor): Device) -> Option<UnixDatagram> {
        bind(&format!("{kind}/{major}:{minor}/{}", self.hashed_path)).ok()
    }
}

fn hashed_path(cluster: Uuid, scope: &[u8], path: &[u8]) -> String {
    let components = [components(scope), components(path)].concat();
    let parts = [&cluster.as_bytes()[..]].into_iter().chain(components.into_iter().take(DEPTH_MAX));
    parts.map(|part| format!("{:06x}", xxh3_64(part) >> 40)).collect()
}

/// The path must have no symbolic links.
fn components(path: &[u8]) -> Vec<&[u8]> {
    let mut names = Vec::new();
    for component in path.split(|byte| *byte == b'/') {
        match component {
            b"" | b"." => {}
            b".." => _ = names.pop(),
            name => names.push(name),
        }
    }
    names
}

fn path_from_container(mount: &MountInfo) -> PathBuf {
    Path::new(FIRST_PROCESS).join("root").join(mount.path.strip_prefix("/").unwrap_or(&mount.path))
}

fn bind(name: &str) -> std::io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

fn refusal(other: &Path) -> ExitError {
    ExitError::failed(format!(
        "{} shows the same files, and `mv` or `cp` of a file onto itself through two mounts would destroy it; unmount \
         it, or show it here with `mount --bind`, or accept that risk with the option nosharecache",
        other.display()
    ))
}

struct Announcement {
    device: Device,
    hashed_path: String,
}

impl Announcement {
    /// Parses a line of `/proc/net/unix`.
    fn parse(line: &str, kind: &str) -> Option<Announcement> {
        let (_, name) = line.split_once(&format!(" @{kind}/"))?;
        let (device, hashed_path) = name.split_once('/')?;
        Some(Announcement { device: parse_device(device)?, hashed_path: hashed_path.into() })
    }
}

fn socket_table() -> String {
    String::from_utf8_lossy_owned(Namespace::read_proc("net/unix").unwrap_or_default())
}

/// The announcements and the claims of this network namespace.
fn sockets() -> Vec<Announcement> {
    let parse = |line: &str| Announcement::parse(line, ANNOUNCEMENT).or_else(|| Announcement::parse(line, CLAIM));
    socket_table().lines().filter_map(parse).collect()
}

/// Sockets in other network namespaces cannot be seen.
pub fn is_announced(mount: &table::MountEntry) -> bool {
    mount.device_numbers().is_some_and(|device| announced_devices().contains(&device))
}

/// Includes the mounts that were unmounted lazily.
pub fn announced_devices() -> BTreeSet<Device> {
    let device = |line: &str| Some(Announcement::parse(line, ANNOUNCEMENT)?.device);
    socket_table().lines().filter_map(device).collect()
}

/// Whether process `pid` holds the mount's socket. Its command line would not be enough: after a lazy unmount, several
/// processes name the same mount point.
pub fn is_served_by(mount: &table::MountEntry, pid: u32) -> bool {
    let name = format!(" @{ANNOUNCEMENT}/{}/", mount.device);
    let sockets = socket_table();
    // The inode of a socket is the field before its name.
    let Some((before_name, _)) = sockets.lines().find_map(|line| line.split_once(&name)) else { return false };
    let Some(inode) = before_name.rsplit(' ').next() else { return false };

    let socket = PathBuf::from(format!("socket:[{inode}]"));
    let Ok(descriptors) = std::fs::read_dir(format!("/proc/{pid}/fd")) else { return false };
    descriptors.flatten().any(|descriptor| descriptor.path().read_link().is_ok_and(|target| target == socket))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_directory_overlaps_those_above_and_below_it_in_the_same_cluster() {
        let mounted =
            |cluster, path: &str| MountedDirectory::new(Uuid::from_u128(cluster), b"", path, Path::new("/mnt"));
        let overlaps = |cluster, path| mounted(1, "/team/web").overlaps(&mounted(cluster, path).hashed_path);
        assert!(
            ["/", "/team", "//team/./web/", "/team/web/old", "/../mail/../team"].iter().all(|path| overlaps(1, path))
        );
        assert!(!overlaps(1, "/team/web2") && !overlaps(1, "/web") && !overlaps(2, "/team/web"));
    }
}
