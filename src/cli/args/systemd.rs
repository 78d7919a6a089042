//! The arguments of `systemd`, a hidden subcommand. Users do not type it: systemd runs it, from the package's files.

use std::path::PathBuf;

#[derive(Debug, clap::Subcommand)]
pub enum SystemdCommand {
    /// Write drop-ins for the mounts of /etc/fstab; for a generator
    Generate {
        /// The directory of the generated units
        dir: PathBuf,
    },
    /// After the node has ended: disable its service, if the cluster has removed the node
    Stopped,
    /// Mount the lines of /etc/fstab again whenever the process of their mount is killed; start what has failed
    /// without the mount
    Remount,
    /// If the machine shuts down: wait for its services, end its containers and mounts, and wait until others do not need its node
    Shutdown,
}
