//! `keelfs systemd`: the hidden subcommands that the package runs at boot, at shutdown, and after a failure or upgrade.

use crate::cli::args::SystemdCommand;
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_fs::FORMAT;
use keelfs_machine::console::warn;
use keelfs_machine::error::ExitResult;
use keelfs_machine::mount::next_boot;
use keelfs_machine::process::runtime::block_on;
use keelfs_machine::systemd::{format_of_cluster, generator, remount, retire_if_removed, shutdown, waiter};
use keelfs_machine::turn::restart;

pub fn run(command: SystemdCommand, output: Output) -> ExitResult {
    match command {
        // At each boot and reload of systemd.
        SystemdCommand::Generate { dir } => generator::generate(&dir),
        SystemdCommand::Await { unit } => waiter::wait(&unit),
        // The packages of other releases read this output.
        SystemdCommand::Format { supported } => {
            let format = if supported { FORMAT } else { block_on(format_of_cluster())? };
            output.print_text(&format.to_string())
        }
        // After an upgrade of the package.
        SystemdCommand::Restart { timeout } => {
            let show_step = |step: &str| _ = output.print_text(&format!("keelfs: {step}"));
            block_on(restart::run(&find::node_of_package()?, timeout, &show_step))
        }
        // After an upgrade too. Running mounts keep their release, so only a later boot would show a refusal.
        SystemdCommand::CheckFstab => block_on(async {
            let overlaps = next_boot::overlaps(&find::node_of_package()?).await;
            for failure in next_boot::bad_options().into_iter().chain(overlaps) {
                warn(&failure);
            }
            Ok(())
        }),
        // After the node's service has stopped.
        SystemdCommand::Stopped => retire_if_removed(&find::node_of_package()?),
        // Mounts a line of `/etc/fstab` again whenever the process of its mount is killed.
        SystemdCommand::Remount => remount::watch(),
        // At shutdown, while the network is still up.
        SystemdCommand::Shutdown => block_on(shutdown::shut_down(find::keys_for)),
    }
}
