//! How a new node gets its id, its checked address and its data directory.
//!
//! For example, `keelfs join --address keel4` takes three steps:
//!
//! 1. It listens at the address, and has each member connect to it. That finds a wrong name or a firewall early.
//! 2. It asks the leader to add a member, and gets the id of the new node.
//! 3. It creates the data directory, with that id and the addresses of the members.
//!
//! The check comes first, because a member that can never start would have to be removed again.

use super::changes::{change_members, no_member};
use crate::console::warn;
use crate::error::{ExitError, ExitResult};
use crate::remote::Remote;
use futures_util::future::join_all;
use keelfs_base::text::plain;
use keelfs_net::{NodeAddress, NodeId, answer_at, is_hopeless};
use keelfs_node::{DataDirectory, InitOptions};
use keelfs_raft::{MemberChange, NodeKind, RosterEntry, TargetRole};
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use uuid::Uuid;

/// Advice for a network in which the members can reach the new node only once it runs. It follows the word "use" in the
/// error of [`check_address`].
pub(crate) const RESERVE_FIRST: &str = "a reserved node id: see `keelfs member add --help`";

#[derive(Clone, Copy)]
pub struct NewRole {
    /// The role that the node gets once it has caught up.
    pub becomes: TargetRole,
    /// `None`: the kind of the replaced node, or else a data node.
    pub kind: Option<NodeKind>,
}

/// `name` is the label of the member. `what` names the action in errors, as in `join as keel4:7700`.
pub async fn new_node(
    remote: &Remote,
    data: &Path,
    name: Option<String>,
    node_address: &NodeAddress,
    role: NewRole,
    what: &str,
) -> ExitResult<NodeId> {
    // Check the directory first, or the new member might have to be removed again.
    DataDirectory::check_unused(data)?;
    let node = add_member(remote, node_address, name.unwrap_or_default(), role, what).await?;
    init_new(remote, data, node).await.map_err(|error| {
        let next = format!(
            "node {node} is a member now: solve this and repeat the command, a join with --as {node}, or remove the node with \
             `keelfs member remove {node}` on another one"
        );
        ExitError::new(error.exit, format!("{}; {next}", error.message))
    })?;
    Ok(node)
}

pub async fn add_member(
    remote: &Remote,
    node_address: &NodeAddress,
    name: String,
    NewRole { becomes, kind }: NewRole,
    what: &str,
) -> ExitResult<NodeId> {
    let place = node_address.clone();
    let change = match kind {
        Some(kind) => MemberChange::AddAs { place, name, becomes, kind },
        None => MemberChange::AddNamed { place, name, becomes },
    };
    change_members(remote, change, what).await
}

/// Like [`check_address`], but also accepts an address of another machine: the data directory may be prepared here, and
/// then moved to that machine.
pub async fn check_new_address(remote: &Remote, node_address: &NodeAddress, replaced: Option<NodeId>) -> ExitResult {
    let ip = node_address.looked_up().await.ok().map(|address| address.ip());
    let is_group_address = ip.is_some_and(|ip| ip.is_multicast() || ip == Ipv4Addr::BROADCAST);
    if node_address.port() == 0 || is_group_address {
        return Err(ExitError::usage(format!(
            "no node can listen at {node_address}: give the address of its machine, and a port"
        )));
    }
    // A socket can be bound only to an address of this machine.
    let is_of_this_machine = ip.is_some_and(|ip| UdpSocket::bind((ip, 0)).is_ok());
    if is_of_this_machine {
        return check_address(remote, node_address, replaced, RESERVE_FIRST).await;
    }

    // Try to listen anyway: with network address translation, the members may reach this machine at that address.
    let token = Uuid::new_v4();
    let _listening = answer_at(node_address, token).await;
    let Reachability { failed, asked } = test_reachability(remote, node_address, replaced, token).await?;
    if failed.is_empty() {
        return Ok(());
    }

    // Nothing may listen on the other machine yet, so failures are expected. A failure is *hopeless* if it would also
    // occur once the node runs: the name does not resolve, or another program has the port.
    let why = format!("members cannot reach a new node at {node_address} ({})", failed.join("; "));
    let hopeless = failed.iter().filter(|failure| is_hopeless(failure)).count();
    if hopeless * 2 >= asked {
        return Err(ExitError::failed(format!("{why}. Give the address that other machines use for the new one")));
    }
    warn(&format!(
        "{why}, and this machine does not have that address. Move the data directory to the machine that has, and start the node \
         there. If the address is wrong, run `keelfs member remove {node_address}` on a node"
    ));
    Ok(())
}

struct Reachability {
    failed: Vec<String>,
    asked: usize,
}

/// Has each member but `replaced` connect to this address, at which the caller must listen.
async fn test_reachability(
    remote: &Remote,
    node_address: &NodeAddress,
    replaced: Option<NodeId>,
    token: Uuid,
) -> ExitResult<Reachability> {
    let members = remote.members().await?.into_iter().filter(|(node, _)| Some(*node) != replaced);
    let attempts =
        members.map(async |(node, address)| Some((node, remote.reaches(address, node_address, token).await?)));
    // Leave out the members that give no result: they do not answer, or run a release without this test.
    let results: Vec<_> = join_all(attempts).await.into_iter().flatten().collect();
    let failed = results.iter().filter_map(|(node, result)| Some(format!("node {node}: {}", result.as_ref().err()?)));
    Ok(Reachability { failed: failed.collect(), asked: results.len() })
}

/// Listens at the address, and fails if at least half of the members cannot connect to it. `advice` says what to use if
/// they can connect only while the node runs.
pub async fn check_address(
    remote: &Remote,
    node_address: &NodeAddress,
    replaced: Option<NodeId>,
    advice: &str,
) -> ExitResult {
    let token = Uuid::new_v4();
    let _listening = answer_at(node_address, token).await.map_err(|why| {
        ExitError::failed(format!(
            "cannot listen at {node_address}: {}; give an address and port that the node can use",
            plain(&why)
        ))
    })?;
    let Reachability { failed, asked } = test_reachability(remote, node_address, replaced, token).await?;
    if failed.is_empty() {
        return Ok(());
    }
    let why = format!("members cannot reach this machine at {node_address} ({})", failed.join("; "));
    if failed.len() * 2 < asked {
        warn(&why);
        return Ok(());
    }
    Err(ExitError::failed(format!(
        "{why}. Give the address that other machines use for this one. If they can reach it only once the node runs, use \
         {advice}"
    )))
}

/// For a node id that `member add` has reserved.
pub async fn init_reserved(remote: &Remote, data: &Path, node: NodeId) -> ExitResult {
    let roster = remote.roster().await?;
    let entry = roster.nodes.get(&node).ok_or_else(|| no_member(&roster, node))?;
    let has_started_before = entry.incarnation.is_some();
    if has_started_before {
        return Err(ExitError::failed(format!(
            "cannot join as node {node}: it has started before, so its data is elsewhere or lost; replace it with a new node: \
             see `keelfs member replace --help`"
        )));
    }
    init_new(remote, data, node).await
}

async fn init_new(remote: &Remote, data: &Path, node: NodeId) -> ExitResult {
    let cluster = remote.cluster().await?;
    let roster = remote.roster().await?;
    let with_address = |(id, entry): (&NodeId, &RosterEntry)| Some((*id, entry.member.address.parse().ok()?));
    let mut members: BTreeMap<NodeId, NodeAddress> = roster.nodes.iter().filter_map(with_address).collect();

    // The node that the new one replaces may have the same address, which `DataDirectory::init` refuses.
    let own = members.get(&node).cloned();
    members.retain(|member, node_address| *member == node || Some(&*node_address) != own.as_ref());
    let options = InitOptions { data: data.into(), cluster, node, members, joins: true };
    DataDirectory::init(options).map(drop)
}
