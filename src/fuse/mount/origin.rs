//! What a mount shows: a directory of a cluster. The kernel's table of mounts does not say which, so commands that get
//! a local path ask the mount, through an extended attribute.

use keelfs_fs::Name;
use keelfs_proxy::Client;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;

/// The cluster and the directory that a mount shows.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct Origin {
    pub cluster: u128,
    pub nodes: Vec<SocketAddr>,
    /// The path of the mount's root from the root of the whole tree, even if the certificate of the mount is scoped.
    pub directory: Vec<u8>,
    /// The major and minor number of the mount. It distinguishes the mount from another file system on top of it that
    /// passes this attribute on.
    pub device: Option<(u32, u32)>,
}

impl Origin {
    /// Each file of a mount has the origin in this attribute, as JSON. For `system.*`, the kernel checks no permissions
    /// (`xattr_permission`). So it asks the mount for nothing else, and the answer needs no majority.
    pub const ATTRIBUTE: &str = "system.keelfs.origin";

    pub(crate) fn new(client: &Client, root: &[Name], device: Option<(u32, u32)>) -> Origin {
        let mut directory = client.scope();
        for name in root {
            directory.push(b'/');
            directory.extend(name.as_bytes());
        }
        Origin { cluster: client.cluster().as_u128(), nodes: client.known_addresses(), directory, device }
    }
}
