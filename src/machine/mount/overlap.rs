//! Lets each mount announce what it shows, and finds other mounts on this machine that show the same files.
//!
//! The kernel takes two mounts of the same tree for two file systems. So `cp` from one mount to the other does not
//! notice that it copies a file onto itself, and empties the file. A new mount therefore warns of such an overlap.
//!
//! The kernel's table of mounts does not say which cluster and directory a mount shows, and asking a mount may block.
//! So the process of each mount *announces* that: it holds an abstract Unix socket named `keelfs/DEVICE/DIRECTORY`.
//! `DIRECTORY` consists of hashes of the cluster's id and of the mounted path. `DEVICE` is the mount's device number,
//! such as `0:52`, by which other processes find the mount point in the kernel's table.
//!
//! Nobody sends to the socket. Other processes only read its name in `/proc/net/unix`. The socket vanishes with its
//! process, so it also shows that the mount's process runs.
//!
//! `/proc/net/unix` is parsed by hand, because the crate procfs fails if any socket has a name that is not UTF-8.

use crate::fuse::table::{self, parse_device};
use crate::machine::host::mount_table::Device;
use std::collections::BTreeSet;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use uuid::Uuid;
use xxhash_rust::xxh3::xxh3_64;

/// How many components of a path are announced, because the name of a socket has only 107 bytes. Directories that
/// differ only deeper than this count as the same.
const DEPTH_MAX: usize = 12;

/// A directory of a cluster that this process has mounted.
pub struct MountedDirectory<'a> {
    /// The `DIRECTORY` in the socket's name: a short hash of the cluster's id, followed by one for each component of
    /// the path. So the text for a directory begins with the text for its parent.
    hashed_path: String,
    /// The mount point.
    at: &'a Path,
}

impl MountedDirectory<'_> {
    /// `path` begins at the root of the tree.
    pub fn new<'a>(cluster: Uuid, path: &[u8], at: &'a Path) -> MountedDirectory<'a> {
        let components = path.split(|byte| *byte == b'/').filter(|component| !matches!(*component, b"" | b"."));
        let parts = [&cluster.as_bytes()[..]].into_iter().chain(components.take(DEPTH_MAX));
        // Keep the top 24 bits of each hash, as six hex digits.
        MountedDirectory { hashed_path: parts.map(|part| format!("{:06x}", xxh3_64(part) >> 40)).collect(), at }
    }

    /// Creates the socket of this mount. Other processes find the mount as long as the result exists.
    pub fn announce(&self) -> Option<UnixDatagram> {
        let name = format!("keelfs/{}/{}", table::mounted_at(self.at)?.device, self.hashed_path);
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).ok()?).ok()
    }

    /// A warning, if another mount shows some of the same files.
    pub fn warning(&self) -> Option<String> {
        let sockets = std::fs::read("/proc/net/unix").ok()?;
        let mounts = table::mounts();
        let overlapping = |line: &str| -> Option<PathBuf> {
            let Announcement { device, hashed_path } = Announcement::parse(line)?;
            let mount = mounts.iter().find(|mount| mount.is_ours() && mount.device == device)?;
            (mount.path != self.at && self.overlaps(hashed_path)).then(|| mount.path.clone())
        };
        let other = String::from_utf8_lossy(&sockets).lines().find_map(overlapping)?;
        Some(format!(
            "{} and {} show the same files, but programs take them for different ones: `cp` of a file onto itself through the \
             other mount empties it; use one mount, and `mount --bind` for other places",
            self.at.display(),
            other.display()
        ))
    }

    /// Whether this directory contains the directory with the hashed path `other`, or is contained in it.
    fn overlaps(&self, other: &str) -> bool {
        self.hashed_path.starts_with(other) || other.starts_with(&self.hashed_path)
    }
}

/// The two parts of the name of a mount's socket.
struct Announcement<'a> {
    device: &'a str,
    hashed_path: &'a str,
}

impl Announcement<'_> {
    /// Parses a line of `/proc/net/unix`. `None`: it is another socket.
    fn parse(line: &str) -> Option<Announcement<'_>> {
        let (_, name) = line.split_once(" @keelfs/")?;
        let (device, hashed_path) = name.split_once('/')?;
        Some(Announcement { device, hashed_path })
    }
}

/// Whether the process of this mount holds its socket. Sockets in other network namespaces cannot be seen.
pub fn is_announced(mount: &table::MountEntry) -> bool {
    mount.device_numbers().is_some_and(|device| announced_devices().contains(&device))
}

/// The devices of all mounts whose process holds its socket, also of those that were unmounted lazily.
pub fn announced_devices() -> BTreeSet<Device> {
    let sockets = std::fs::read("/proc/net/unix").unwrap_or_default();
    let device = |line: &str| parse_device(Announcement::parse(line)?.device);
    String::from_utf8_lossy(&sockets).lines().filter_map(device).collect()
}

/// Whether process `pid` serves the mount, which is so if it holds the mount's socket. The command line of the process
/// would not be enough: after a lazy unmount, several processes name the same mount point.
pub fn is_served_by(mount: &table::MountEntry, pid: u32) -> bool {
    let sockets = std::fs::read("/proc/net/unix").unwrap_or_default();
    let name = format!(" @keelfs/{}/", mount.device);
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
            |cluster, path: &str| MountedDirectory::new(Uuid::from_u128(cluster), path.as_bytes(), Path::new("/mnt"));
        let overlaps = |cluster, path| mounted(1, "/team/web").overlaps(&mounted(cluster, path).hashed_path);
        assert!(["/", "/team", "//team/./web/", "/team/web/old"].iter().all(|path| overlaps(1, path)));
        assert!(!overlaps(1, "/team/web2") && !overlaps(1, "/web") && !overlaps(2, "/team/web"));
    }
}
