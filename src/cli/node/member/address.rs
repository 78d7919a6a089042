//! `keelfs member move`: gives a member a new address.
//!
//! The node that moves may run at its old address, run at the new one already, or be down.

use crate::cli::args::MoveArgs;
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_machine::error::ExitResult;
use keelfs_machine::node::changes::{change_members, find_member, no_member};
use keelfs_machine::node::join::check_address;
use keelfs_machine::remote::Remote;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_raft::{MemberChange, RosterEntry};
use serde_json::json;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How long a node may take to show that it runs.
pub(super) const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub(super) async fn move_member(
    MoveArgs { member, address, unchecked, remote }: MoveArgs,
    output: Output,
) -> ExitResult {
    let remote = find::cluster(&remote)?;
    let roster = remote.roster().await?;
    let node = find_member(&roster, &member)?;
    let entry = roster.nodes.get(&node).ok_or_else(|| no_member(&roster, node))?;
    let has_new_address = |entry: &RosterEntry| entry.member.address.parse().as_ref() == Ok(&address);
    if !has_new_address(entry) {
        // `check_address` listens on the new port, which is taken if the node already runs there.
        if !unchecked && responds_at(&remote, node, &address).await.is_none() {
            let flag_to_skip_check = "--unchecked";
            check_address(&remote, &address, Some(node), flag_to_skip_check).await?;
        }
        let what = format!("move node {node}");
        let moved = change_members(&remote, MemberChange::Move { node, place: address.clone() }, &what).await;
        if let Err(error) = moved {
            // The move may have been made, and only its response lost, for example when the leader fails.
            let roster = remote.roster().await;
            let has_moved = roster.is_ok_and(|roster| roster.nodes.get(&node).is_some_and(has_new_address));
            if !has_moved {
                return Err(error);
            }
        }
    }
    output.show(&json!({ "id": node, "address": address }), || {
        format!("the others connect to node {node} at {address} from now on. If it does not run: start it there, and only there")
    })
}

async fn responds_at(remote: &Remote, node: NodeId, node_address: &NodeAddress) -> Option<SocketAddr> {
    let address = node_address.looked_up().await.ok()?;
    let status = remote.status_of(address, Instant::now() + RESPONSE_TIMEOUT).await.ok()?;
    (status.node == node).then_some(address)
}
