//! The arguments of `nightly`.

use super::remote::RemoteArgs;
use super::values;
use clap::{Args, value_parser};
use keelfs_backup::nightly::Plan;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, clap::Subcommand)]
pub enum NightlyCommand {
    /// Let this machine back up all files each night
    #[command(
        after_help = "Run it as root on several machines, with the same directory: then one of them makes the backup.\n\
        The flags are stored in the directory, and hold for all these machines. An omitted flag keeps its value.\n\n\
        Example:\n  keelfs nightly on /mnt/nas/keelfs"
    )]
    On(NightlyArgs),
    /// Make no further backups on this machine; the archives stay
    #[command(after_help = "Example:\n  keelfs nightly off")]
    Off {
        /// Instead, let `keelfs status` forget the backups of a machine that is gone
        #[arg(long, value_name = "NAME")]
        machine: Option<String>,
    },
    /// Make a backup now
    #[command(after_help = "Example:\n  keelfs nightly run")]
    Run(NightlyRunArgs),
}

#[derive(Debug, Args)]
pub struct NightlyArgs {
    /// Where the archives go, such as a directory on a mount of another machine. It must exist
    pub directory: PathBuf,
    /// How many intact full backups stay, each with its incremental backups. More stay if some were made early
    /// [at first: 4]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(1..=10_000))]
    pub keep: Option<u32>,
    /// How many incremental backups follow a full backup [at first: 6]
    #[arg(long, value_name = "COUNT", value_parser = value_parser!(u32).range(..=i64::from(Plan::INCREMENTS_MAX)))]
    pub increments: Option<u32>,
    /// The time between two backups, if you have changed it with `systemctl edit keelfs-nightly.timer` [at first:
    /// 1d]
    #[arg(long, value_name = "DURATION", value_parser = values::duration)]
    pub every: Option<Duration>,
}

#[derive(Debug, Args)]
pub struct NightlyRunArgs {
    /// As the timer does: make none if another machine has just made one
    #[arg(long)]
    pub if_due: bool,
    /// Begin a new chain with a full backup
    #[arg(long)]
    pub full: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
