//! The arguments of `top`.

use super::remote::RemoteArgs;
use clap::Args;
use std::time::Duration;

#[derive(Debug, Args)]
pub struct TopArgs {
    /// The time between two looks
    #[arg(long, default_value = "2s", value_parser = crate::cli::args::values::duration)]
    pub interval: Duration,
    /// Show the files and directories with the most changes, instead of the nodes and mounts
    #[arg(long)]
    pub paths: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
