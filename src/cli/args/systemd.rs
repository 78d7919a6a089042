//! The arguments of `systemd`, a hidden subcommand. Users do not type it: the package's units and scripts run it.

use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, clap::Subcommand)]
pub enum SystemdCommand {
    /// Write drop-ins for the mounts of /etc/fstab; for a generator
    Generate {
        /// The directory of the generated units
        dir: PathBuf,
    },
    /// Before systemd reads the files of a service in a mount: wait until that mount answers
    Await {
        /// The name of the unit that runs this command, an instance of keelfs-await@.service
        unit: String,
    },
    /// After an upgrade of the package: wait for this machine's turn, and restart the node if it runs
    Restart {
        /// How long to wait for the turn
        #[arg(long, default_value = "5m", value_parser = super::values::duration)]
        timeout: Duration,
    },
    /// Before an upgrade or a downgrade of the package: print the format that this machine's node must read
    Format {
        /// Print the newest format that this program reads instead
        #[arg(long)]
        supported: bool,
    },
    /// After an upgrade of the package: name the lines of /etc/fstab that the next boot would refuse
    CheckFstab,
    /// After the node has ended: disable its service, if the cluster has removed the node
    Stopped,
    /// Mount the lines of /etc/fstab again whenever the process of their mount is killed; start what has failed
    /// without the mount
    Remount,
    /// If the machine shuts down: wait for its services, end its containers and mounts, and wait until others do not need its node
    Shutdown,
}
