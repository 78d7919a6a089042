//! The mounts that this machine makes by itself, and how to connect to their clusters. There are two kinds: the mount
//! that the node starts according to the package's settings, and the lines of `/etc/fstab`.

use super::export::TLS_OPTION;
use super::fstab::{self, FstabLine};
use crate::error::{ExitError, ExitResult};
use crate::remote::Remote;
use crate::settings::local::members;
use crate::settings::{self, DATA_DIRECTORY};
use keelfs_fuse::table::mounted_at;
use keelfs_net::NodeList;
use keelfs_node::DataDirectory;
use rustix::process::{Flock, FlockType, fcntl_getlk};
use std::fs::File;
use std::path::PathBuf;
use std::time::Duration;
use uuid::Uuid;

/// `keelfs remount` holds a lock on this file while it runs.
pub(crate) const REMOUNT_LOCK: &str = "/run/keelfs-remount.lock";

pub fn is_remounting() -> bool {
    let whole_file = Flock::from(FlockType::WriteLock);
    File::open(REMOUNT_LOCK).is_ok_and(|file| matches!(fcntl_getlk(file, &whole_file), Ok(Some(_))))
}

pub(crate) fn of_node() -> Option<PathBuf> {
    let data = data_of_node();
    let is_member = DataDirectory::exists(&data) && !DataDirectory::is_removed(&data);
    settings::path_of_package("mount").filter(|_| is_member)
}

/// The lines of fstab that should be mounted now.
pub fn of_fstab() -> Vec<FstabLine> {
    let is_on_demand = |line: &FstabLine| line.has("noauto") || line.has("x-systemd.automount");
    let mut lines = fstab::lines();
    lines.retain(|line| !is_on_demand(line) || mounted_at(&line.target).is_some());
    lines
}

pub fn data_of_node() -> PathBuf {
    settings::path_of_package("data").unwrap_or_else(|| DATA_DIRECTORY.into())
}

/// This is also called while the machine shuts down, which a mistake in an unrelated setting must not disturb. So it
/// reads only the settings `data` and `tls`.
pub(crate) fn cluster_of_node(timeout: Duration) -> ExitResult<Remote> {
    let own = DataDirectory::read_identity(&data_of_node())?;
    // The package's settings name a directory even on machines without a certificate.
    let keys = settings::path_of_package("tls").filter(|keys| keys.join("key.pem").exists());
    Remote::to(
        keelfs_client::look_up(&members(&own))?,
        own.cluster,
        keelfs_client::load_keys(keys.as_deref())?,
        timeout,
    )
}

/// Without the option `tls=`, `own_keys` gives the certificate directory for the line's nodes.
pub(crate) fn cluster_of(
    line: &FstabLine,
    own_keys: impl Fn(&NodeList) -> Option<PathBuf>,
    timeout: Duration,
) -> ExitResult<Remote> {
    let export = line.export().map_err(ExitError::failed)?;
    let named = line.options.rsplit(',').find_map(|option| option.strip_prefix(TLS_OPTION));
    let directory = named.map(PathBuf::from).or_else(|| own_keys(&export.nodes));
    let keys = keelfs_client::load_keys(directory.as_deref())?;
    let any_cluster = Uuid::nil();
    Remote::to(keelfs_client::look_up(&export.nodes)?, any_cluster, keys, timeout)
}
