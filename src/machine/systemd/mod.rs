//! What the units of the package run, so that a boot, a killed mount and a shutdown need no operator.
//!
//! * At boot, the [`generator`] makes containers and listed services start after the mount.
//! * While the machine runs, [`remount`] replaces a mount of `/etc/fstab` whose process was killed.
//! * At shutdown, [`shutdown`] keeps the mounts and the node up until the services have saved their data.
//!
//! Decision: the lines of `/etc/fstab` and the units of other services stay as their administrator wrote them. So an
//! upgrade of the package is enough for an existing machine.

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
