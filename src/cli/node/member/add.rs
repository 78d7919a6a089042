//! `keelfs member add`, `promote` and `replace`: a cluster gets a new member, or a new voter.

use crate::cli::args::{AddArgs, OneMemberArgs, ReplaceArgs};
use crate::cli::find;
use crate::cli::node::join::show_new_node;
use crate::cli::output::{Output, confirm};
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::node::changes::{change_members, find_member, no_member};
use keelfs_machine::node::join::{NewRole, add_member, check_new_address, new_node};
use keelfs_net::NodeId;
use keelfs_raft::{MemberChange, NodeKind, Roster, TargetRole};
use serde_json::json;

pub(super) async fn add(args: AddArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    let becomes = if args.learner { TargetRole::Learner } else { TargetRole::Voter };
    let role = NewRole { becomes, kind: args.witness.then_some(NodeKind::Witness) };
    let what = format!("add {}", args.address);
    let node = add_member(&remote, &args.address, args.name.unwrap_or_default(), role, &what).await?;
    let nodes = addresses_except(&remote.roster().await?, node);
    output.show(&json!({ "id": node, "address": args.address }), || {
        format!("{} is node {node}. On its machine: keelfs join --as {node} --node {nodes}", args.address)
    })
}

pub(super) async fn promote(args: OneMemberArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    let node = find_member(&remote.roster().await?, &args.member)?;
    change_members(&remote, MemberChange::Promote { node }, &format!("promote node {node}")).await?;
    output.show(&json!({ "id": node, "role": "voter" }), || format!("node {node} is a voter"))
}

pub(super) async fn replace(args: ReplaceArgs, output: Output) -> ExitResult {
    // This runs on the machine of the new node.
    let local = find::node(&args.local)?;
    let remote = find::cluster_with_own_keys(&args.remote, &local)?;
    let roster = remote.roster().await?;
    let old = find_member(&roster, &args.member)?;
    let entry = roster.nodes.get(&old).ok_or_else(|| no_member(&roster, old))?;
    if entry.answers == Some(true) && !args.yes {
        match confirm(&format!("node {old} is running and responds. Replace it anyway?"))? {
            Some(true) => {}
            Some(false) => return Err(ExitError::failed(format!("node {old} was not replaced"))),
            None => return Err(ExitError::usage(format!("node {old} is running and responds: confirm with --yes"))),
        }
    }

    let node_address = match args.address {
        Some(node_address) => {
            check_new_address(&remote, &node_address, Some(old)).await?;
            node_address
        }
        // The old node's address needs no check, because the members have already used it.
        None => entry.member.address.parse().map_err(|_| {
            ExitError::usage(format!("node {old} has no address that the new node could use: give one with --address"))
        })?,
    };

    let what = format!("replace node {old}");
    let kind = if args.witness {
        Some(NodeKind::Witness)
    } else if args.no_witness {
        Some(NodeKind::Data)
    } else {
        // The new node is of the same kind as the old one.
        None
    };
    let role = NewRole { becomes: TargetRole::Instead(old), kind };
    let id = new_node(&remote, &local.data, args.name, &node_address, role, &what).await?;
    show_new_node(&remote, &local, id, output, &format!("it replaces node {old} when it has caught up")).await
}

fn addresses_except(roster: &Roster, except: NodeId) -> String {
    let others = roster.nodes.iter().filter(|(node, _)| **node != except);
    others.map(|(_, entry)| entry.member.address.clone()).collect::<Vec<_>>().join(",")
}
