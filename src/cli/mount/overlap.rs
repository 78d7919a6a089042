//! Finds other mounts on this machine that show the same files.
//!
//! The kernel takes two mounts for two file systems. So `cp` does not notice that it copies a file onto itself, and empties it.
//!
//! The table of mounts does not say which cluster a mount shows, and asking a mount may block. So the process of each mount holds
//! an abstract socket whose name says it. Nobody sends to the socket.

use crate::fs::{Answer, Ino, Query};
use crate::fuse::table;
use crate::volume::Volume;
use std::os::linux::net::SocketAddrExt;
use std::os::unix::net::{SocketAddr, UnixDatagram};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};
use uuid::Uuid;

/// How long the search may delay a mount.
const SEARCH_TIME: Duration = Duration::from_secs(2);

/// A directory of a cluster that this process has mounted.
pub struct Shown<'a> {
    pub cluster: Uuid,
    pub root: Ino,
    pub at: &'a Path,
}

impl Shown<'_> {
    /// Later mounts find this one as long as the result exists.
    pub fn announce(&self) -> Option<UnixDatagram> {
        let device = table::mounted_at(self.at)?.device;
        let name = format!("{}{device}/{}", self.prefix(), self.root.0);
        UnixDatagram::bind_addr(&SocketAddr::from_abstract_name(name).ok()?).ok()
    }

    /// A warning, if another mount shows some of the same files.
    pub async fn overlap(&self, volume: &Volume) -> Option<String> {
        let deadline = Instant::now() + SEARCH_TIME;
        for (other, root) in self.others() {
            if contains(volume, root, self.root, deadline).await || contains(volume, self.root, root, deadline).await {
                return Some(format!(
                    "{} and {} show the same files, but programs take them for different ones: `cp` of a file onto itself through \
                     the other mount empties it; use one mount, and `mount --bind` for other places",
                    self.at.display(),
                    other.display()
                ));
            }
        }
        None
    }

    fn prefix(&self) -> String {
        format!("keelfs/{}/", self.cluster)
    }

    /// The other mounts of this cluster, with their roots.
    fn others(&self) -> Vec<(PathBuf, Ino)> {
        let (sockets, mounts) = (std::fs::read("/proc/net/unix").unwrap_or_default(), table::mounts());
        let prefix = format!(" @{}", self.prefix());
        let other = |line: &str| {
            let (device, root) = line.split_once(&prefix)?.1.split_once('/')?;
            let mount = mounts.iter().find(|mount| mount.is_ours() && mount.device == device)?;
            (mount.path != self.at).then_some((mount.path.clone(), Ino(root.parse().ok()?)))
        };
        String::from_utf8_lossy(&sockets).lines().filter_map(other).collect()
    }
}

/// Whether `inner` is this directory or below it. `false` if the cluster does not say so in time.
async fn contains(volume: &Volume, directory: Ino, mut inner: Ino, deadline: Instant) -> bool {
    while inner != directory {
        match volume.peek(Query::Parent { ino: inner }, deadline).await {
            Ok(Answer::Attributes(parent)) if parent.ino != inner && Instant::now() < deadline => inner = parent.ino,
            _ => return false,
        }
    }
    true
}
