//! The arguments of the subcommands that change the members of a cluster: `member`, `join`, `leave` and `recover`.

use super::remote::RemoteArgs;
use super::serve::LocalArgs;
use clap::Args;
use keelfs_net::NodeAddress;
use std::path::PathBuf;
use std::time::Duration;

#[derive(Debug, clap::Subcommand)]
pub enum MemberCommand {
    /// List the nodes: their roles, how far each lags behind, how often each has started
    #[command(after_help = "Example:\n  keelfs member list --node 10.0.0.1")]
    List(RemoteArgs),
    /// Reserve a node id for a new node; `keelfs join --as` on its machine creates the node
    #[command(after_help = "Example:\n  keelfs member add 10.0.0.6:7700 --name rack-2 --node 10.0.0.1")]
    Add(AddArgs),
    /// Remove a node permanently, whether it runs or not; its id is not reused
    #[command(
        after_help = "Refused if the remaining voters would not include a responding majority, or a majority of data nodes.\n\n\
        Example:\n  keelfs member remove keel3"
    )]
    Remove(RemoveArgs),
    /// Make a learner that has caught up a voter
    #[command(after_help = "Example:\n  keelfs member promote 6 --node 10.0.0.1")]
    Promote(OneMemberArgs),
    /// Replace a node whose machine or disk is lost with a new node
    #[command(
        after_help = "Run this on the machine of the new node. The new node gets an id of its own, and the address of the old \
        node unless\n--address gives another. When it has caught up, it replaces the old node in one step.\nAfter \
        `keelfs setup`, that command does all this: see its --help.\n\n\
        Example:\n  keelfs member replace 3 --data /var/lib/keelfs --node 10.0.0.1,10.0.0.2\n  \
        keelfs serve --data /var/lib/keelfs --tls /etc/keelfs/node-6"
    )]
    Replace(ReplaceArgs),
    /// Change the address of a node, which keeps its data
    #[command(
        after_help = "For a machine that got another address, or a data directory that was moved to another machine. Run this on \
        the machine of the node, whether the node runs or not. It can be repeated. Never run two copies of a node.\n\n\
        Example:\n  keelfs member move 3 10.0.0.33:7700 --node 10.0.0.1,10.0.0.2"
    )]
    Move(MoveArgs),
    /// Make a node the leader, such as one that is near a majority of the nodes
    #[command(
        after_help = "Changes pause for about half a second. Refused for a node that is not ready, has no vote, or is a \
        witness. The node leads\nuntil it stops or fails.\n\nExample:\n  keelfs member lead keel2"
    )]
    Lead(OneMemberArgs),
    /// Keep the format of the stored data during an upgrade, so that all nodes can return to the earlier release
    #[command(
        after_help = "Run it once, on any machine, before the last node is upgraded. The features of a newer format wait until \
        `keelfs member release-format`.\n\nExample:\n  keelfs member hold-format"
    )]
    HoldFormat(RemoteArgs),
    /// Let the format rise again; after it has risen, no node can return to the earlier release
    #[command(after_help = "Example:\n  keelfs member release-format")]
    ReleaseFormat(RemoteArgs),
}

#[derive(Debug, Args)]
pub struct NewNodeArgs {
    #[command(flatten)]
    pub local: LocalArgs,
    /// A label, shown by `keelfs member list`
    #[arg(long, value_parser = keelfs_raft::member_name)]
    pub name: Option<String>,
}

#[derive(Debug, Args)]
pub struct JoinArgs {
    #[command(flatten)]
    pub new: NewNodeArgs,
    /// Where the others reach the new node: an address, or a name that they look up for each connection [default: the
    /// name of this machine]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub address: Option<NodeAddress>,
    /// The node id that `keelfs member add` reserved for it
    #[arg(long = "as", value_name = "NODE", conflicts_with_all = ["address", "learner", "name", "witness"])]
    pub as_node: Option<u64>,
    /// Keep it a learner until `keelfs member promote`
    #[arg(long)]
    pub learner: bool,
    /// Make it a witness, which votes, but keeps only the data that an absent node lacks
    #[arg(long)]
    pub witness: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct LeaveArgs {
    #[command(flatten)]
    pub local: LocalArgs,
    /// How long to wait for the cluster
    #[arg(long, default_value = "30s", value_parser = crate::cli::args::values::duration)]
    pub timeout: Duration,
    /// A client's certificate directory, from `keelfs keys client`: encrypt and authenticate [env: KEELFS_TLS]
    #[arg(long, value_name = "DIR")]
    pub tls: Option<PathBuf>,
}

#[derive(Debug, Args)]
pub struct AddArgs {
    /// Where the others reach the new node
    #[arg(value_name = "HOST[:PORT]")]
    pub address: NodeAddress,
    /// A label, shown by `keelfs member list`
    #[arg(long, value_parser = keelfs_raft::member_name)]
    pub name: Option<String>,
    /// Keep it a learner until `keelfs member promote`
    #[arg(long)]
    pub learner: bool,
    /// Make it a witness, which votes, but keeps only the data that an absent node lacks
    #[arg(long)]
    pub witness: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct OneMemberArgs {
    /// Its host name, label or id, as shown by `keelfs member list`
    #[arg(value_name = "NODE")]
    pub member: String,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct RemoveArgs {
    /// Its host name, label or id, as shown by `keelfs member list`. Several voters leave in one step, such as a data
    /// node and a witness
    #[arg(value_name = "NODE", required = true)]
    pub members: Vec<String>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct MoveArgs {
    /// Its host name, label or id, as shown by `keelfs member list`
    #[arg(value_name = "NODE")]
    pub member: String,
    /// Where the others reach it from now on
    #[arg(value_name = "HOST[:PORT]")]
    pub address: NodeAddress,
    /// Do not check whether the others reach this address: for a machine that does not run yet
    #[arg(long)]
    pub unchecked: bool,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct ReplaceArgs {
    /// The host name, label or id of the lost node
    #[arg(value_name = "NODE")]
    pub member: String,
    #[command(flatten)]
    pub local: LocalArgs,
    /// Where the others reach the new node [default: the old node's address]
    #[arg(long, value_name = "HOST[:PORT]")]
    pub address: Option<NodeAddress>,
    /// Make the new node a witness [default: if the old node is one]
    #[arg(long)]
    pub witness: bool,
    /// Make the new node store all data, although the old node is a witness
    #[arg(long, conflicts_with = "witness")]
    pub no_witness: bool,
    /// Replace the old node without asking, even if it still responds
    #[arg(long)]
    pub yes: bool,
    /// A label, shown by `keelfs member list`
    #[arg(long, value_parser = keelfs_raft::member_name)]
    pub name: Option<String>,
    #[command(flatten)]
    pub remote: RemoteArgs,
}

#[derive(Debug, Args)]
pub struct RecoverArgs {
    #[command(flatten)]
    pub local: LocalArgs,
    /// Only print how recent the data is
    #[arg(long)]
    pub dry_run: bool,
    /// Do not ask for confirmation
    #[arg(long)]
    pub yes: bool,
    /// Certificate directory of a client or this node, to ask the other nodes [default: that of the settings] [env:
    /// KEELFS_TLS]
    #[arg(long, value_name = "DIR")]
    pub tls: Option<PathBuf>,
}
