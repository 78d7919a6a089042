//! The arguments of the process that serves a mount.

use crate::host::export::Export;
use std::path::Path;
use uuid::Uuid;

pub struct MountRequest<'a> {
    pub export: &'a Export,
    /// `None`: the environment variable KEELFS_TLS decides.
    pub keys: Option<&'a Path>,
    /// `None`: any cluster that responds.
    pub cluster: Option<Uuid>,
    /// The mount namespace, as for `mount -N`.
    pub namespace: Option<&'a str>,
    /// Mount before the cluster has responded.
    pub at_once: bool,
    /// Whether the parent waits for reports.
    pub parent_waits: bool,
}
