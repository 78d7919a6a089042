//! The arguments that select a cluster, which all subcommands that talk to one share. `cli::find` interprets them.

use clap::Args;
use keelfs_net::NodeList;
use std::path::PathBuf;
use std::time::Duration;

pub const DEFAULT_TIMEOUT: &str = "30s";

/// Which cluster a subcommand uses, and the time limit.
#[derive(Clone, Debug, Args)]
pub struct RemoteArgs {
    /// Addresses of nodes, comma-separated [env: KEELFS_NODES] [default: ./cluster, or the cluster of this machine]
    #[arg(long, value_name = "HOST[:PORT][,…]")]
    pub node: Option<NodeList>,
    /// Instead of --node: the directory of a cluster on this machine [default: ./cluster]
    #[arg(long, conflicts_with = "node")]
    pub dir: Option<PathBuf>,
    /// A client's certificate directory, from `keelfs keys client`: encrypt and authenticate [env: KEELFS_TLS]. Not
    /// needed for a cluster on this machine
    #[arg(long, value_name = "DIR", conflicts_with = "dir")]
    pub tls: Option<PathBuf>,
    /// How long to wait for the cluster
    #[arg(long, default_value = DEFAULT_TIMEOUT, value_parser = crate::cli::args::values::duration)]
    pub timeout: Duration,
}
