//! The arguments of the process that serves a mount.

use crate::host::export::Export;
use std::path::Path;
use uuid::Uuid;

/// What to mount, and for whom.
pub struct MountRequest<'a> {
    /// The addresses of the nodes, and the directory of the tree to mount.
    pub export: &'a Export,
    /// The certificate directory. `None`: the environment variable KEELFS_TLS decides.
    pub keys: Option<&'a Path>,
    /// The id of the cluster. `None`: any cluster that responds.
    pub cluster: Option<Uuid>,
    /// The mount namespace, as for `mount -N`.
    pub namespace: Option<&'a str>,
    /// Mount before the cluster has responded. Programs then wait in the kernel for the cluster, instead of finding a
    /// directory without a mount.
    pub at_once: bool,
    /// Whether the process that has started this one, such as the helper of mount(8), waits for reports: why there is
    /// no mount yet, and finally that the mount exists.
    pub parent_waits: bool,
}
