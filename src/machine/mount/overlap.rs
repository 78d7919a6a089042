//! Lets each mount announce what it shows, and refuses a mount that *overlaps* another: that shows the same files.
//!
//! The kernel takes two mounts of the same tree for two file systems. So `cp` from one mount to the other does not
//! notice that it copies a file onto itself, and empties the file, and `mv` deletes it.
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
//! `/proc/net/unix` is parsed by hand, because the crate procfs fails if any socket has a name that is not UTF-8.

use crate::error::{ExitError, ExitResult};
use crate::host::mount_table::{Device, MountTable};
use keelfs_fuse::MountOptions;
use keelfs_fuse::table::{self, parse_device};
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
    /// Two read-only mounts can destroy nothing, and so may overlap.
    is_read_only: bool,
}

impl MountedDirectory {
    /// `scope` is the directory of a scoped certificate, or empty. `path` begins there.
    pub fn new(cluster: Uuid, scope: &[u8], path: &str, at: &Path) -> MountedDirectory {
        let hashed_path = hashed_path(cluster, scope, path.as_bytes());
        MountedDirectory { cluster, hashed_path, at: at.into(), is_read_only: false }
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
        let directory = MountedDirectory { is_read_only: options.read_only, ..self };
        if options.may_overlap { directory.allowing_overlaps() } else { directory }
    }

    pub fn allowing_overlaps(self) -> MountedDirectory {
        MountedDirectory { hashed_path: OVERLAPS_NOTHING.into(), ..self }
    }

    /// Calls `mount`, unless another mount overlaps this one. The claim lasts as long as the returned socket exists.
    pub fn claim<T>(&self, mount: impl FnOnce() -> ExitResult<T>) -> ExitResult<(T, Option<UnixDatagram>)> {
        // A boot makes its mounts at the same time, and neither would find the other.
        let _mounting = self.wait_for_other_mounts();
        self.check(&[])?;
        let mounted = mount()?;
        Ok((mounted, self.claim_socket()))
    }

    pub(super) fn claim_socket(&self) -> Option<UnixDatagram> {
        self.socket(CLAIM)
    }

    /// Announces the mount, for as long as the result exists.
    pub fn announce(&self) -> Option<UnixDatagram> {
        self.socket(ANNOUNCEMENT)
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
        mounts.retain(|mount| !(self.is_read_only && mount.is_read_only()));
        let other = mounts.into_iter().find(|mount| mount.path != self.at && !ignored.contains(&mount.device))?;
        Some(other.path)
    }

    fn overlapping_devices(&self) -> Vec<Device> {
        let sockets = std::fs::read("/proc/net/unix").unwrap_or_default();
        let sockets = String::from_utf8_lossy(&sockets);
        let others = sockets
            .lines()
            .filter_map(|line| Announcement::parse(line, ANNOUNCEMENT).or(Announcement::parse(line, CLAIM)));
        others.filter(|other| self.overlaps(other.hashed_path)).map(|other| other.device).collect()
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
        let is_harmless = self.at == other.at || (self.is_read_only && other.is_read_only);
        if !is_harmless && self.overlaps(&other.hashed_path) { Err(refusal(&other.at)) } else { Ok(()) }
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

    fn socket(&self, kind: &str) -> Option<UnixDatagram> {
        bind(&format!("{kind}/{}/{}", table::mounted_at(&self.at)?.device, self.hashed_path)).ok()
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

fn bind(name: &str) -> std::io::Result<UnixDatagram> {
    UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name)?)
}

fn refusal(other: &Path) -> ExitError {
    ExitError::failed(format!(
        "{} shows the same files, and `mv` or `cp` of a file onto itself through two mounts would destroy it; use one \
         mount, and `mount --bind` for other places, or accept that risk with the option nosharecache",
        other.display()
    ))
}

struct Announcement<'a> {
    device: Device,
    hashed_path: &'a str,
}

impl Announcement<'_> {
    /// Parses a line of `/proc/net/unix`.
    fn parse<'a>(line: &'a str, kind: &str) -> Option<Announcement<'a>> {
        let (_, name) = line.split_once(&format!(" @{kind}/"))?;
        let (device, hashed_path) = name.split_once('/')?;
        Some(Announcement { device: parse_device(device)?, hashed_path })
    }
}

/// Sockets in other network namespaces cannot be seen.
pub fn is_announced(mount: &table::MountEntry) -> bool {
    mount.device_numbers().is_some_and(|device| announced_devices().contains(&device))
}

/// Includes the mounts that were unmounted lazily.
pub fn announced_devices() -> BTreeSet<Device> {
    let sockets = std::fs::read("/proc/net/unix").unwrap_or_default();
    let device = |line: &str| Some(Announcement::parse(line, ANNOUNCEMENT)?.device);
    String::from_utf8_lossy(&sockets).lines().filter_map(device).collect()
}

/// Whether process `pid` holds the mount's socket. Its command line would not be enough: after a lazy unmount, several
/// processes name the same mount point.
pub fn is_served_by(mount: &table::MountEntry, pid: u32) -> bool {
    let sockets = std::fs::read("/proc/net/unix").unwrap_or_default();
    let name = format!(" @{ANNOUNCEMENT}/{}/", mount.device);
    let sockets = String::from_utf8_lossy(&sockets);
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
