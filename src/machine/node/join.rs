//! How a new node gets its id, its checked address and its data directory.

use super::changes::{change_members, no_member, outcome};
use crate::fs::Refusal;
use crate::machine::console::warn;
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::remote::Remote;
use crate::net::{NodeAddress, NodeId, answer_at, is_hopeless};
use crate::node::{DataDirectory, InitOptions};
use crate::proxy::Failure;
use crate::raft::{MemberChange, NodeKind, RosterEntry, TargetRole};
use crate::text::plain;
use futures_util::future::join_all;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, UdpSocket};
use std::path::Path;
use uuid::Uuid;

/// For an address that works only while the node runs.
pub const RESERVE_FIRST: &str = "a reserved node id: see `keelfs member add --help`";

/// What a new node will be.
#[derive(Clone, Copy)]
pub struct NewRole {
    pub becomes: TargetRole,
    /// `None`: that of the replaced node, or else a data node. Leaders of earlier releases accept only this.
    pub kind: Option<NodeKind>,
}

/// Add a member, and initialise the data directory of its node.
pub async fn new_node(
    remote: &Remote,
    (data, name): (&Path, Option<String>),
    node_address: &NodeAddress,
    role: NewRole,
    what: &str,
) -> ExitResult<NodeId> {
    // Check first: otherwise the new member might have to be removed again.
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

/// Add a member with this address, and return its node id.
pub async fn add_member(
    remote: &Remote,
    node_address: &NodeAddress,
    name: String,
    NewRole { becomes, kind }: NewRole,
    what: &str,
) -> ExitResult<NodeId> {
    if let Some(kind) = kind {
        return change_members(remote, MemberChange::AddAs { place: node_address.clone(), name, becomes, kind }, what)
            .await;
    }
    let add = |address| MemberChange::Add { address, name: name.clone(), becomes };
    let named = match node_address {
        NodeAddress::At(address) => return change_members(remote, add(*address), what).await,
        named => MemberChange::AddNamed { place: named.clone(), name: name.clone(), becomes },
    };
    remote.check_access().await?;
    match remote.change_members(named).await {
        // Nodes of an earlier release do not accept host names.
        Err(Failure::Refused(Refusal::Unsupported)) => {
            let address =
                node_address.looked_up().await.map_err(|why| ExitError::failed(format!("cannot {what}: {why}")))?;
            change_members(remote, add(address), what).await
        }
        changed => outcome(changed, what),
    }
}

/// Check the address of a new node. Its data directory may be prepared here for another machine, where nothing listens
/// yet.
pub async fn check_new_address(remote: &Remote, node_address: &NodeAddress, replaced: Option<NodeId>) -> ExitResult {
    let address = node_address.looked_up().await.ok();
    if node_address.port() == 0
        || address.is_some_and(|address| address.ip().is_multicast() || address.ip() == Ipv4Addr::BROADCAST)
    {
        return Err(ExitError::usage(format!(
            "no node can listen at {node_address}: give the address of its machine, and a port"
        )));
    }
    if address.is_some_and(|address| UdpSocket::bind((address.ip(), 0)).is_ok()) {
        return check_address(remote, node_address, replaced, RESERVE_FIRST).await;
    }
    let token = Uuid::new_v4();
    // With network address translation, the members reach this machine there.
    let _listening = answer_at(node_address, token).await;
    let (failed, asked) = unreached(remote, node_address, replaced, token).await?;
    let why = format!("members cannot reach a new node at {node_address} ({})", failed.join("; "));
    if !failed.is_empty() && failed.iter().filter(|why| is_hopeless(why)).count() * 2 >= asked {
        return Err(ExitError::failed(format!("{why}. Give the address that other machines use for the new one")));
    }
    if !failed.is_empty() {
        warn(&format!(
            "{why}, and this machine does not have that address. Move the data directory to the machine that has, and start the node \
             there. If the address is wrong, run `keelfs member remove {node_address}` on a node"
        ));
    }
    Ok(())
}

/// Have each member connect to this address. Returns why some could not, and how many have tried.
async fn unreached(
    remote: &Remote,
    node_address: &NodeAddress,
    replaced: Option<NodeId>,
    token: Uuid,
) -> ExitResult<(Vec<String>, usize)> {
    let members = remote.members().await?.into_iter().filter(|(node, _)| Some(*node) != replaced);
    let attempts =
        members.map(async |(node, address)| Some((node, remote.reaches(address, node_address, token).await?)));
    let results: Vec<_> = join_all(attempts).await.into_iter().flatten().collect();
    let failed = results.iter().filter_map(|(node, result)| Some(format!("node {node}: {}", result.as_ref().err()?)));
    Ok((failed.collect(), results.len()))
}

/// Check that the members can connect to the new node: this process listens at its address, and each member tries to
/// connect. `otherwise`: what to do if they can connect only while the node runs.
pub async fn check_address(
    remote: &Remote,
    node_address: &NodeAddress,
    replaced: Option<NodeId>,
    otherwise: &str,
) -> ExitResult {
    let token = Uuid::new_v4();
    let _listening = answer_at(node_address, token).await.map_err(|why| {
        ExitError::failed(format!(
            "cannot listen at {node_address}: {}; give an address and port that the node can use",
            plain(&why)
        ))
    })?;
    let (failed, asked) = unreached(remote, node_address, replaced, token).await?;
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
         {otherwise}"
    )))
}

/// Initialise the data directory of a node id that `member add` reserved. Fails if that node has started before.
pub async fn init_reserved(remote: &Remote, data: &Path, node: NodeId) -> ExitResult {
    let roster = remote.roster().await?;
    let entry = roster.nodes.get(&node).ok_or_else(|| no_member(&roster, node))?;
    if entry.incarnation.is_some() {
        return Err(ExitError::failed(format!(
            "cannot join as node {node}: it has started before, so its data is elsewhere or lost; replace it with a new node: \
             see `keelfs member replace --help`"
        )));
    }
    init_new(remote, data, node).await
}

async fn init_new(remote: &Remote, data: &Path, node: NodeId) -> ExitResult {
    let (cluster, roster) = (remote.cluster().await?, remote.roster().await?);
    let at = |(node, entry): (&NodeId, &RosterEntry)| Some((*node, entry.member.address.parse().ok()?));
    let mut members: BTreeMap<NodeId, NodeAddress> = roster.nodes.iter().filter_map(at).collect();
    // The replaced node may have the same address.
    let own = members.get(&node).cloned();
    members.retain(|member, node_address| *member == node || Some(&*node_address) != own.as_ref());
    let options = InitOptions { data: data.into(), cluster, node, members, joins: true };
    DataDirectory::init(options).map(drop)
}
