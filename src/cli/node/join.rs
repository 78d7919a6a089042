//! `keelfs join`: creates the data directory of a new node of a running cluster.

use crate::cli::args::JoinArgs;
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_machine::error::ExitResult;
use keelfs_machine::node::join::{NewRole, check_new_address, init_reserved, new_node};
use keelfs_machine::remote::Remote;
use keelfs_machine::settings::local::Local;
use keelfs_net::NodeId;
use keelfs_raft::{NodeKind, TargetRole};
use serde_json::json;

pub async fn join(args: JoinArgs, output: Output) -> ExitResult {
    let local = find::node(&args.new.local)?;
    let remote = find::cluster_with_own_keys(&args.remote, &local)?;
    let JoinArgs { new, address, as_node, learner, witness, .. } = args;
    let (becomes, outlook) = if learner {
        (TargetRole::Learner, "it stays a learner until it is promoted: see `keelfs member promote --help`")
    } else {
        (TargetRole::Voter, "it becomes a voter when it has caught up")
    };
    let id = match as_node {
        // With `--as`, `keelfs member add` has already made this node a member.
        Some(node) => {
            init_reserved(&remote, &local.data, node).await?;
            node
        }
        None => {
            let node_address = match address {
                Some(address) => address,
                None => local.address()?,
            };
            let replaced_node = None;
            check_new_address(&remote, &node_address, replaced_node).await?;
            let role = NewRole { becomes, kind: witness.then_some(NodeKind::Witness) };
            let action_in_errors = format!("join as {node_address}");
            new_node(&remote, &local.data, new.name, &node_address, role, &action_in_errors).await?
        }
    };
    show_new_node(&remote, &local, id, output, outlook).await
}

/// Prints the new node, and how to start it. `outlook` says what happens after the start.
pub async fn show_new_node(remote: &Remote, local: &Local, node: NodeId, output: Output, outlook: &str) -> ExitResult {
    let cluster = remote.cluster().await?;
    let data = &local.data;
    let start = local.start_command();
    let shown = data.display();
    let keys = if remote.has_keys() && local.needs_tls_flag() { " --tls DIR (of its own certificate)" } else { "" };
    output.show(&json!({ "data": data.to_string_lossy(), "cluster": cluster, "id": node }), || {
        format!("{shown} is node {node} of cluster {cluster}. Start it with: {start}{keys}; {outlook}")
    })
}
