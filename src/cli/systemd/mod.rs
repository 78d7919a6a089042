//! `keelfs systemd`: what the units of the package run, so that a boot, a killed mount and a shutdown need no operator.
//!
//! Decision: the lines of `/etc/fstab` and the units of other services stay as their administrator wrote them. So an
//! upgrade of the package is enough for an existing machine.

mod generator;
mod majority;
mod probes;
mod remount;
mod shutdown;
mod starter;
mod survivors;

use crate::cli::args::SystemdCommand;
use crate::cli::error::CliResult;
use crate::cli::host::manager;
use crate::cli::remote::local::Local;
use crate::cli::runtime::block_on;
use crate::node::DataDirectory;

pub fn run(command: SystemdCommand) -> CliResult {
    match command {
        SystemdCommand::Generate { dir } => generator::generate(&dir),
        SystemdCommand::Stopped => retire_if_removed(),
        SystemdCommand::Remount => {
            // A slow engine must not delay the repair of a mount.
            std::thread::spawn(starter::watch);
            remount::watch()
        }
        SystemdCommand::Shutdown => block_on(shutdown::shut_down()),
    }
}

fn retire_if_removed() -> CliResult {
    if DataDirectory::is_removed(&Local::of_package()?.data) { manager::disable_node() } else { Ok(()) }
}
