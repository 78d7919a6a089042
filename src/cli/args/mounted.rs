//! The arguments of `update` and `sync`. These subcommands work through a mount, so their paths are local paths.

use super::values::{Ttl, duration};
use clap::Args;
use std::ffi::OsString;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
pub struct UpdateArgs {
    /// A file on a mount, of up to 64 MiB; with --rename, 1 GiB
    pub file: PathBuf,
    /// Swap in a new file, so that readers keep the whole old version: for configuration and scripts
    #[arg(long)]
    pub rename: bool,
    /// Treat a missing file as empty, and create it
    #[arg(long)]
    pub create: bool,
    /// Store the output of a command that does not read its standard input, such as `echo new`
    #[arg(long)]
    pub ignore_input: bool,
    /// Remove the file after this time: 30 (seconds), 5m, 7d; 0: remove its expiry [default: keep its expiry]
    #[arg(long, value_name = "DURATION")]
    pub ttl: Option<Ttl>,
    /// Begin no new try after this time; 0: try once
    #[arg(long, value_name = "DURATION", default_value = "60s", value_parser = duration)]
    pub timeout: Duration,
    /// The program and its arguments; no shell reads them
    #[arg(last = true, required = true)]
    pub command: Vec<OsString>,
}

#[derive(Debug, Args)]
pub struct SyncArgs {
    /// A file or a directory on a mount
    #[arg(required = true, value_name = "PATH")]
    pub paths: Vec<PathBuf>,
}
