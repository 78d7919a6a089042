//! The arguments of `backup`, `restore` and `verify`.

use super::given_path::GivenPath;
use super::remote::RemoteArgs;
use clap::Args;
use keelfs_client::TreePath;
use keelfs_machine::backup::Since;
use std::path::PathBuf;

#[derive(Debug, Args)]
pub struct BackupArgs {
    /// The directory to save
    #[arg(default_value = "/")]
    pub path: GivenPath,
    /// Write the archive to this file. It appears once it is complete, and only its owner can read it. A name that
    /// ends in .gz, .zst or .xz compresses it [default: standard output]
    #[arg(long, value_name = "FILE")]
    pub to: Option<PathBuf>,
    /// Save only what has changed since this earlier backup, or since the log entry that it has printed
    #[arg(long, value_name = "FILE|INDEX")]
    pub since: Option<Since>,
    /// Save the directory as it is in this snapshot
    #[arg(long, value_name = "NAME")]
    pub snapshot: Option<String>,
    /// Read the data directory of a stopped node, instead of a cluster. Changes nothing there
    #[arg(long, value_name = "DIR", conflicts_with_all = ["since", "node", "dir", "tls"])]
    pub data: Option<PathBuf>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct RestoreArgs {
    /// A backup or any other tar archive, also compressed with gzip, zstd or xz; `-` is standard input. Of a
    /// directory of nightly backups, the newest one is restored
    pub archive: PathBuf,
    /// The directory that becomes the top of the archive. It is created if it does not exist [default: /]
    pub path: Option<GivenPath>,
    /// Apply this incremental backup (`backup --since`) afterwards; repeat it for each further one, in order
    #[arg(long, value_name = "FILE")]
    pub then: Vec<PathBuf>,
    /// Restore only this directory of the archive, given as a path from the top of the archive
    #[arg(long, value_name = "DIR", requires = "path", conflicts_with = "schedules", value_parser = super::values::tree_path())]
    pub only: Option<TreePath>,
    /// Delete what the directory contains now
    #[arg(long)]
    pub replace: bool,
    /// Do so even if programs use files there, or the backup is of only a part of that directory, and ask nothing
    #[arg(long, requires = "replace")]
    pub force: bool,
    /// Delete the files too whose saved expiry has passed, or that the saved snapshot has omitted
    #[arg(long, requires = "replace")]
    pub delete_expiring: bool,
    /// Restore files without their expiries, so that expired files stay too
    #[arg(long)]
    pub no_expiry: bool,
    /// Only list what would appear, change and disappear
    #[arg(long)]
    pub dry_run: bool,
    /// Also set the schedules of snapshots that the cluster had, if this is a backup of its whole tree
    #[arg(long)]
    pub schedules: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct VerifyArgs {
    /// Archives, or directories of nightly backups; `-` is standard input
    #[arg(required = true)]
    pub archives: Vec<PathBuf>,
}
