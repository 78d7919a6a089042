//! The arguments of the process that serves a mount.

use crate::machine::host::export::Export;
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
    /// Mount before the cluster has responded.
    pub at_once: bool,
    /// Whether the parent waits for reports.
    pub parent_waits: bool,
}
