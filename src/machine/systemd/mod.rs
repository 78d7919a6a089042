//! The code that the systemd units of keelfs's package run, so that a boot, a killed mount and a shutdown need no
//! operator.
//!
//! * At boot, the [`generator`] makes containers, and the services in `/etc/keelfs/containers`, start after the mount.
//! * A [`waiter`] keeps systemd from reading a service's files in a mount that does not answer.
//! * While the machine runs, [`remount`] replaces a mount of `/etc/fstab` whose process was killed.
//! * At shutdown, [`shutdown`] keeps the mounts and the node up until the services have saved their data.
//!
//! Decision: keelfs edits neither the lines of `/etc/fstab` nor the units of other services for this. All of it comes
//! with the package, so an existing machine gets it by an upgrade alone.

mod conditions;
pub mod generator;
mod local_files;
mod majority;
mod quadlets;
pub mod remount;
pub mod shutdown;
mod survivors;
pub mod waiter;

use crate::error::{ExitError, ExitResult};
use crate::host::{manager, mounts};
use crate::settings::local::Local;
use keelfs_base::timing::MAJORITY_TIMEOUT;
use keelfs_monitor::health;
use keelfs_node::DataDirectory;

/// Runs after the node's service has stopped.
pub fn retire_if_removed(local: &Local) -> ExitResult {
    if DataDirectory::is_removed(&local.data) { manager::disable_node() } else { Ok(()) }
}

/// Any one node can tell the format, so this needs no majority. Fails on a machine without a node, whose mounts work
/// with any format.
pub async fn format_of_cluster() -> ExitResult<u32> {
    DataDirectory::read_identity(&mounts::data_of_node())?.check_member()?;
    let remote = mounts::cluster_of_node(MAJORITY_TIMEOUT)?;
    let reports = remote.reports(&remote.roster().await?).await;
    health::format(&reports).ok_or_else(|| ExitError::failed("no node has told its format"))
}
