//! What the units of the package run, so that a boot, a killed mount and a shutdown need no operator.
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

pub fn retire_if_removed(local: &Local) -> ExitResult {
    if DataDirectory::is_removed(&local.data) { manager::disable_node() } else { Ok(()) }
}
