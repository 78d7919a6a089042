//! What a mount shows: a directory of a cluster.
//!
//! A subcommand that gets a local path, such as `/srv/shared/app`, must find the cluster and the path in the tree. The
//! kernel's table of mounts has neither. So the subcommand asks the mount, through an extended attribute.

use keelfs_fs::Name;
use keelfs_proxy::ClusterClient;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Origin {
    pub cluster: u128,
    pub nodes: Vec<SocketAddr>,
    /// The path of the mount's root from the root of the whole tree, even if the certificate of the mount is scoped.
    pub directory: Vec<u8>,
    /// A file system on top of the mount, such as an overlay, may pass the attribute through. A reader notices that,
    /// because the files there have another device number than this one.
    pub device: Option<(u32, u32)>,
    /// The mount has the option `nosharecache`.
    #[serde(default)]
    pub may_overlap: bool,
}

impl Origin {
    /// Each file of a mount has the origin in this attribute, as JSON.
    ///
    /// The kernel checks no permissions for `system.` attributes (`xattr_permission`). So it need not ask for the
    /// file's mode, and the attribute can be read even while the cluster has no majority.
    pub const ATTRIBUTE: &str = "system.keelfs.origin";

    /// `root` is the path of the mount's root as the client sees it: from the directory of its certificate, if that is
    /// scoped.
    pub(crate) fn new(client: &ClusterClient, root: &[Name], device: Option<(u32, u32)>, may_overlap: bool) -> Origin {
        let mut directory = client.scope();
        for name in root {
            directory.push(b'/');
            directory.extend(name.as_bytes());
        }
        Origin { cluster: client.cluster().as_u128(), nodes: client.known_addresses(), directory, device, may_overlap }
    }
}
