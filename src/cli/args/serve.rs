//! The arguments of `init`, `serve` and `reload`, and [`LocalArgs`], with which a subcommand names this machine's node.

use super::values::MemberAt;
use clap::Args;
use keelfs_machine::settings::{DATA_DIRECTORY, SETTINGS};
use keelfs_net::NodeAddress;
use keelfs_raft::Rewriting;
use std::path::PathBuf;

/// The node of this machine.
#[derive(Debug, Args)]
pub struct LocalArgs {
    /// The node's data directory; for a new node, an empty or missing one [default: that of the settings, or
    /// /var/lib/keelfs]
    #[arg(long)]
    pub data: Option<PathBuf>,
    /// The node's settings, which name its data directory, certificate and address [default: /etc/keelfs/keelfs.toml,
    /// if it exists]
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct ReloadArgs {
    /// The process of the node [default: the node and all mounts of this machine]
    #[arg(value_parser = clap::value_parser!(i32).range(1..))]
    pub pid: Option<i32>,
    /// The settings with which it runs
    #[arg(long, value_name = "FILE", default_value = SETTINGS)]
    pub config: PathBuf,
}

#[derive(Debug, Args)]
pub struct InitArgs {
    #[command(flatten)]
    pub local: LocalArgs,
    /// Where the others reach this node: an address, or a name that they look up for each connection [default: the name
    /// of this machine]
    #[arg(long, value_name = "HOST[:PORT]", conflicts_with = "members")]
    pub address: Option<NodeAddress>,
    /// The cluster's id, to create several nodes at once: the same on all of them [default: a new one]
    #[arg(long, requires = "members")]
    pub cluster: Option<uuid::Uuid>,
    /// This node's id; never reused, not even after a disk is lost [default: 1]
    #[arg(long)]
    pub node: Option<u64>,
    /// Id and address or name of a node; repeat it for every node, also this one
    #[arg(long = "member", value_name = "NODE=HOST[:PORT]", requires_all = ["cluster", "node"])]
    pub members: Vec<MemberAt>,
}

#[derive(Debug, Args)]
pub struct ServeArgs {
    /// Read settings from this file (TOML); they have the names of these flags, and flags win over them
    #[arg(long, value_name = "FILE")]
    pub config: Option<PathBuf>,
    /// The data directory, as given to `keelfs init`
    #[arg(long, default_value = DATA_DIRECTORY)]
    pub data: PathBuf,
    /// Listen here and not at the node's own address in --member; if that is a name, the default is 0.0.0.0
    #[arg(long, value_name = "HOST[:PORT]", value_parser = crate::cli::args::values::address)]
    pub listen: Option<std::net::SocketAddr>,
    /// This node's certificate directory, from `keelfs keys node`: encrypt, and accept only nodes and clients with
    /// certificates
    #[arg(long, value_name = "DIR")]
    pub tls: Option<PathBuf>,
    /// Allow connections from other machines and users, although they are not encrypted or authenticated. Needed
    /// without --tls, and with --cs733-listen also with it
    #[arg(long)]
    pub insecure_no_tls: bool,
    /// Mount the tree here
    #[arg(long, value_name = "DIR")]
    pub mount: Option<PathBuf>,
    /// Mount options, comma-separated, as for `keelfs mount`
    #[arg(short = 'o', value_name = "OPTIONS", value_delimiter = ',')]
    pub options: Vec<String>,
    /// Serve the cs733 text protocol here, to root and the node's user
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::cli::args::values::address_with_port)]
    pub cs733_listen: Option<std::net::SocketAddr>,
    /// Serve metrics for Prometheus here, at /metrics. Other machines need a password: see --metrics-password
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::cli::args::values::address_with_port)]
    pub metrics: Option<std::net::SocketAddr>,
    /// File with the password for --metrics. The connection is not encrypted
    #[arg(long, value_name = "FILE", requires = "metrics")]
    pub metrics_password: Option<PathBuf>,
    /// How fast the daily scrub reads all stored data to find damage; 0: no scrub
    #[arg(long, value_name = "BYTES_PER_SECOND", default_value_t = keelfs_base::limits::SCRUB_BYTES_PER_SECOND,
        value_parser = crate::cli::args::values::size)]
    pub scrub_rate: u64,
    /// Whether this node, while it leads, defragments files after many small writes: on or off
    #[arg(long, value_name = "MODE", default_value = "on", env = "KEELFS_REWRITE", value_parser = rewriting)]
    pub rewrite: Rewriting,
    // The help means a process session, as setsid(2) creates it, and not a client's session with the cluster.
    /// Start a new session, detached from the terminal. `keelfs cluster` starts nodes this way
    #[arg(long, hide = true)]
    pub own_session: bool,
}

/// Parses `--rewrite`, which turns defragmentation on or off. A third mode, `always`, rewrites all data soon after it
/// was written. That mode is for tests, so the help does not mention it.
fn rewriting(text: &str) -> Result<Rewriting, String> {
    match text {
        "on" => Ok(Rewriting::On),
        "off" => Ok(Rewriting::Off),
        "always" => Ok(Rewriting::Always),
        _ => Err(format!("{text:?} is not a mode: use on or off")),
    }
}
