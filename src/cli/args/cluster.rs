//! The arguments of `cluster`, which runs all nodes of a cluster on this machine, for trying keelfs out.

use super::values::{MountAt, signal};
use clap::Args;
use keelfs_machine::cluster::directory::NodeSelection;
use nix::sys::signal::Signal;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, clap::Subcommand)]
pub enum ClusterCommand {
    /// Start a cluster, or those of its nodes and mounts that are not running
    #[command(after_help = "Examples:\n  keelfs cluster start\n  \
        keelfs cluster start --nodes 3 --mount 2=./shared")]
    Start(StartArgs),
    /// List the nodes
    #[command(after_help = "Example:\n  keelfs cluster status --json | jq '.[] | select(.role == \"leader\").id'")]
    Status(DirArgs),
    /// Send a signal to nodes, to watch the others take over
    #[command(after_help = "Examples:\n  keelfs cluster kill leader\n  keelfs cluster kill 2 3\n  \
        keelfs cluster kill leader --signal STOP")]
    Kill(KillArgs),
    /// Start stopped nodes again; running ones are stopped first
    #[command(after_help = "Examples:\n  keelfs cluster restart 2\n  keelfs cluster restart all")]
    Restart(RestartArgs),
    /// Unmount and stop all nodes; the data stays
    #[command(after_help = "Example:\n  keelfs cluster stop")]
    Stop(DirArgs),
    /// Stop the cluster and delete its data
    #[command(after_help = "Example:\n  keelfs cluster destroy --yes")]
    Destroy(DestroyArgs),
}

#[derive(Debug, Args)]
pub struct DirArgs {
    /// The cluster's directory
    #[arg(long, default_value = "./cluster")]
    pub dir: PathBuf,
}

#[derive(Debug, Args)]
pub struct StartArgs {
    #[command(flatten)]
    pub at: DirArgs,
    /// Number of nodes, 1 to 7; odd numbers are better [default: 5, or as many as the cluster has]
    #[arg(long, value_parser = clap::value_parser!(u64).range(1..=7))]
    pub nodes: Option<u64>,
    /// Mount node NODE at PATH; with -o nosharecache, it may be repeated [default: 1=./mnt]
    #[arg(long, value_name = "NODE=PATH", conflicts_with = "no_mount")]
    pub mount: Vec<MountAt>,
    /// Options of the mounts, comma-separated, as for `keelfs mount`. They replace the saved options, and apply when a
    /// mount is next made; `-o defaults` removes all
    #[arg(short = 'o', value_name = "OPTIONS", value_delimiter = ',')]
    pub options: Vec<String>,
    /// Mount nothing
    #[arg(long)]
    pub no_mount: bool,
    // The three base ports end at 65,528, so that node 7 still gets a valid port.
    /// Node N listens on P+N [default: 7700]
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..=65_528))]
    pub base_port: Option<u16>,
    /// Node N serves the cs733 protocol on P+N. [default: 1000 above --base-port]
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..=65_528))]
    pub cs733_base_port: Option<u16>,
    /// Node N serves metrics for Prometheus on P+N [default: no metrics]
    #[arg(long, value_name = "P", value_parser = clap::value_parser!(u16).range(1..=65_528))]
    pub metrics_base_port: Option<u16>,
    /// Create certificates for the nodes and mounts of this cluster, and encrypt all their connections
    #[arg(long)]
    pub tls: bool,
    /// How long to wait until the cluster is ready
    #[arg(long, default_value = "60s", value_parser = crate::cli::args::values::duration)]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
pub struct KillArgs {
    /// Node ids, `leader`, or `all`
    #[arg(required = true, value_name = "NODE|leader|all")]
    pub which: Vec<NodeSelection>,
    /// Name or number of the signal
    #[arg(long, default_value = "KILL", value_parser = signal)]
    pub signal: Signal,
    #[command(flatten)]
    pub at: DirArgs,
}

#[derive(Debug, Args)]
pub struct RestartArgs {
    /// Node ids, `leader`, or `all`
    #[arg(required = true, value_name = "NODE|leader|all")]
    pub which: Vec<NodeSelection>,
    #[command(flatten)]
    pub at: DirArgs,
    /// How long to wait until the nodes are ready
    #[arg(long, default_value = "60s", value_parser = crate::cli::args::values::duration)]
    pub timeout: Duration,
}

#[derive(Debug, Args)]
pub struct DestroyArgs {
    #[command(flatten)]
    pub at: DirArgs,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
}
