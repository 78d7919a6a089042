//! The arguments of `status`.

use super::remote::RemoteArgs;
use super::values::duration;
use clap::Args;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, Args)]
pub struct StatusArgs {
    /// Print only the verdict and the problems. Exit with 0 if healthy, 1 if attention is needed, and otherwise with 2
    #[arg(long)]
    pub check: bool,
    /// For cron: print only if a problem has begun or ended, and exit as for the last printed verdict. The file
    /// remembers the earlier checks
    #[arg(long, value_name = "FILE", requires = "check")]
    pub news: Option<PathBuf>,
    /// How many checks must see a change before it is news
    #[arg(long, value_name = "CHECKS", default_value_t = 4, requires = "news")]
    #[arg(value_parser = clap::value_parser!(u32).range(1..=1000))]
    pub after: u32,
    /// Wait until all nodes are ready and have their mounts, as before a reboot. Exit with 5 after TIME [default: 15m]
    #[arg(long, value_name = "TIME", num_args = 0..=1, default_missing_value = "15m", value_parser = duration)]
    #[arg(conflicts_with_all = ["check", "news", "after"])]
    pub wait: Option<Duration>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}
