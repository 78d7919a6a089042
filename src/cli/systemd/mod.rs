//! `keelfs systemd`: what the units of the package run, so that a boot, a killed mount and a shutdown need no operator.
//!
//! Decision: the lines of `/etc/fstab` and the units of other services stay as their administrator wrote them. So an
//! upgrade of the package is enough for an existing machine.

mod fstab;
mod generator;
mod majority;
mod manager;
mod remount;
mod shutdown;

use crate::cli::args::SystemdCommand;
use crate::cli::error::CliResult;
use crate::cli::runtime::block_on;

pub fn run(command: SystemdCommand) -> CliResult {
    match command {
        SystemdCommand::Generate { dir } => generator::generate(&dir),
        SystemdCommand::Remount => remount::watch(),
        SystemdCommand::Shutdown => block_on(shutdown::shut_down()),
    }
}
