//! The arguments of `bench`.

use super::remote::RemoteArgs;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
pub struct BenchArgs {
    /// The directory to measure, on any file system. The files are created in a new directory there, and removed
    /// afterwards
    #[arg(value_name = "DIR")]
    pub directory: PathBuf,
    /// Measure this directory too, in turn with the first one
    #[arg(long, value_name = "DIR")]
    pub compare: Option<PathBuf>,
    /// How long each operation runs
    #[arg(long, default_value = "2s", value_parser = crate::cli::args::values::duration)]
    pub time: Duration,
    /// Also write a chart to this file, as SVG
    #[arg(long, value_name = "FILE")]
    pub chart: Option<PathBuf>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
