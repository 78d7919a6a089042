//! The code that the systemd units of keelfs's package run, so that a boot, a killed mount and a shutdown need no
//! operator.
//!
//! * At boot, the [`generator`] makes containers, and the services in `/etc/keelfs/containers`, start after the mount.
//! * While the machine runs, [`remount`] replaces a mount of `/etc/fstab` whose process was killed.
//! * At shutdown, [`shutdown`] keeps the mounts and the node up until the services have saved their data.
//!
//! Decision: keelfs edits neither the lines of `/etc/fstab` nor the units of other services for this. All of it comes
//! with the package, so an existing machine gets it by an upgrade alone.

pub mod generator;
mod majority;
mod quadlets;
pub mod remount;
pub mod shutdown;
mod survivors;

use crate::machine::error::ExitResult;
use crate::machine::host::manager;
use crate::machine::settings::local::Local;
use crate::node::DataDirectory;

/// Runs after the node's service has stopped. Disables the service if the node has left its cluster.
pub fn retire_if_removed(local: &Local) -> ExitResult {
    if DataDirectory::is_removed(&local.data) { manager::disable_node() } else { Ok(()) }
}
