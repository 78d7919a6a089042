//! `keelfs systemd`: the hidden subcommands that the package's units run at boot and at shutdown, and after a failure.

use crate::cli::args::SystemdCommand;
use crate::cli::find;
use crate::machine::error::ExitResult;
use crate::machine::process::runtime::block_on;
use crate::machine::systemd::{generator, remount, retire_if_removed, shutdown};

pub fn run(command: SystemdCommand) -> ExitResult {
    match command {
        SystemdCommand::Generate { dir } => generator::generate(&dir),
        SystemdCommand::Stopped => retire_if_removed(&find::node_of_package()?),
        SystemdCommand::Remount => remount::watch(),
        SystemdCommand::Shutdown => block_on(shutdown::shut_down(find::keys_for)),
    }
}
