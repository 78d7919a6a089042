//! `keelfs leave` and `keelfs member`: the members of the cluster.
//!
//! The leader makes all changes, and refuses those that would leave the cluster without a majority. The cluster assigns
//! the id of a new node, never the operator: with a reused id, votes of the former node could be taken for votes of the
//! new one.
//!
//! Most subcommands begin by asking for the *roster*: the list of the members, as one node knows it. Only the leader's
//! roster says which members respond.

use super::join::show_new_node;
use crate::cli::args::{
    AddArgs, LeaveArgs, MemberCommand, MoveArgs, OneMemberArgs, RemoteArgs, RemoveArgs, ReplaceArgs,
};
use crate::cli::find;
use crate::cli::output::{Output, columns, confirm, for_stdout};
use crate::client;
use crate::machine::console::{Progress, warn};
use crate::machine::error::{ExitError, ExitResult};
use crate::machine::host::manager;
use crate::machine::node::changes::{change_members, find_member, no_member};
use crate::machine::node::join::{NewRole, add_member, check_address, check_new_address, new_node};
use crate::machine::process::runtime::block_on;
use crate::machine::remote::Remote;
use crate::machine::settings::local::members;
use crate::monitor::health::Readiness;
use crate::net::{NodeAddress, NodeId};
use crate::raft::{MemberChange, NodeKind, Roster, RosterEntry, TargetRole};
use serde::Serialize;
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How often to ask again after a removal: whether all members respond, and whether the removed node has ended.
const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a new leader may take to receive a response from all members.
const ROSTER_TIMEOUT: Duration = Duration::from_secs(2);
/// How long a node may take to show that it runs.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(1);

pub fn run(subcommand: MemberCommand, output: Output) -> ExitResult {
    match subcommand {
        MemberCommand::List(args) => block_on(list(args, output)),
        MemberCommand::Add(args) => block_on(add(args, output)),
        MemberCommand::Remove(args) => block_on(remove(args, output)),
        MemberCommand::Promote(args) => block_on(promote(args, output)),
        MemberCommand::Replace(args) => block_on(replace(args, output)),
        MemberCommand::Move(args) => block_on(move_member(args, output)),
    }
}

/// A row of `member list`.
#[derive(Debug, Serialize)]
struct MemberRow {
    id: NodeId,
    address: String,
    name: String,
    /// `leader`, `voter` or `learner`.
    role: &'static str,
    witness: bool,
    /// What a learner becomes once it has caught up.
    becomes: Option<String>,
    /// How many entries of the leader's log the node may still lack. `None`: the roster is not the leader's, or the
    /// leader does not know that the node has any entry.
    lag: Option<u64>,
    /// The cluster knows that the node has the log on its disk up to this index.
    holds: u64,
    /// How often the node has started. `None`: never.
    incarnation: Option<u64>,
    /// Whether the node responded to the leader recently. `None`: the roster is not the leader's.
    answers: Option<bool>,
}

/// `keelfs member list`
async fn list(args: RemoteArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args)?;
    let roster = remote.roster().await?;
    let witnesses = remote.witnesses(&roster).await?;
    let rows: Vec<MemberRow> =
        roster.nodes.iter().map(|(node, entry)| row(&roster, &witnesses, *node, entry)).collect();
    output.show(&rows, || {
        let changing = if roster.changing { "\na change of the voters is in progress" } else { "" };
        format!("{}{changing}", table(&rows))
    })
}

fn row(roster: &Roster, witnesses: &[NodeId], id: NodeId, entry: &RosterEntry) -> MemberRow {
    let role = match (roster.leader == Some(id), entry.voter) {
        (true, _) => "leader",
        (false, true) => "voter",
        (false, false) => "learner",
    };
    let becomes = match entry.member.becomes {
        _ if entry.voter => None,
        TargetRole::Learner => None,
        TargetRole::Voter => Some("voter".to_string()),
        TargetRole::Instead(old) => Some(format!("voter instead of {old}")),
    };
    MemberRow {
        id,
        address: entry.member.address.clone(),
        name: entry.member.name.clone(),
        role,
        witness: witnesses.contains(&id),
        becomes,
        lag: entry.lag,
        holds: entry.holds,
        incarnation: entry.incarnation,
        answers: entry.answers,
    }
}

fn table(rows: &[MemberRow]) -> String {
    let dash = |value: Option<String>| value.filter(|value| !value.is_empty()).unwrap_or("-".into());
    let cells = rows.iter().map(|row| {
        let role = if row.witness { format!("{} (witness)", row.role) } else { row.role.into() };
        [
            row.id.to_string(),
            row.address.clone(),
            dash(Some(for_stdout(row.name.as_bytes()))),
            row.becomes.as_ref().map_or(role.clone(), |becomes| format!("{role}, becomes {becomes}")),
            dash(row.lag.map(|lag| lag.to_string())),
            dash(row.incarnation.map(|start| start.to_string())),
            dash(row.answers.map(|answers| if answers { "answers" } else { "silent" }.into())),
        ]
    });
    columns(["NODE", "ADDRESS", "NAME", "ROLE", "LAG", "START", "STATE"], cells.collect())
}

/// `keelfs member add`
async fn add(args: AddArgs, output: Output) -> ExitResult {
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

/// `keelfs member promote`
async fn promote(args: OneMemberArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    let node = find_member(&remote.roster().await?, &args.member)?;
    change_members(&remote, MemberChange::Promote { node }, &format!("promote node {node}")).await?;
    output.show(&json!({ "id": node, "role": "voter" }), || format!("node {node} is a voter"))
}

/// `keelfs member remove`
async fn remove(args: RemoveArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    let roster = remote.roster().await?;
    let mut named = args.members.iter().map(|name| find_member(&roster, name)).collect::<ExitResult<BTreeSet<_>>>()?;
    // Several nodes can be removed in one step. Both `MemberChange` and the JSON result name one of them, `node`, and
    // list any others separately. It does not matter which one is `node`.
    let node = named.pop_first().ok_or_else(|| ExitError::usage("name the node to remove"))?;
    let others = named;
    let mut json = json!({ "removed": node });
    if !others.is_empty() {
        json["also_removed"] = json!(others);
    }
    remove_member(&remote, node, others).await?;

    let line =
        |name| format!("node {name} is removed; its node id will not be reused, and its data directory can be deleted");
    let lines: Vec<String> = args.members.iter().map(line).collect();
    let remaining = readiness_after_removal(&remote).await;
    show_removal(output, json, &lines.join("\n"), remaining.as_ref())
}

/// Which of the remaining voters are ready, from which follows how many may fail. `None`: no leader has answered.
///
/// If the removed node was the leader, its successor has not heard from all members yet, and would report them as
/// silent. So this waits a short time for all members to respond.
async fn readiness_after_removal(remote: &Remote) -> Option<Readiness> {
    let deadline = Instant::now() + ROSTER_TIMEOUT;
    loop {
        let roster = remote.roster().await.ok()?;
        // Only the leader's roster has a failure tolerance, which lists the members that do not respond.
        let tolerance = roster.failure_tolerance();
        let all_respond = tolerance.as_ref().is_some_and(|tolerance| tolerance.silent.is_empty());
        if all_respond || Instant::now() >= deadline {
            let readiness = remote.readiness(&roster).await;
            let is_roster_of_leader = tolerance.is_some();
            return is_roster_of_leader.then_some(readiness);
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
}

/// Show the removal, and how many more nodes may fail.
fn show_removal(output: Output, mut json: Value, text: &str, remaining: Option<&Readiness>) -> ExitResult {
    if let Some(remaining) = remaining {
        json["voters"] = remaining.voters().into();
        json["may_fail"] = remaining.may_fail().into();
    }
    output.show(&json, || format!("{text}{}", remaining.map(tolerance_text).unwrap_or_default()))
}

fn tolerance_text(remaining: &Readiness) -> String {
    let more = if remaining.may_fail() == 0 { "none".into() } else { remaining.may_fail().to_string() };
    format!("\nvoters left: {}, of which {more} may fail{}", remaining.voters(), remaining.faults())
}

/// Removes `node` and `others` in one step.
async fn remove_member(remote: &Remote, node: NodeId, others: BTreeSet<NodeId>) -> ExitResult {
    let roster = remote.roster().await.ok();
    let was_member = roster.as_ref().is_some_and(|roster| roster.nodes.contains_key(&node));
    let all: Vec<String> = [&node].into_iter().chain(&others).map(NodeId::to_string).collect();
    let what = format!("remove node {}", all.join(", "));
    // Without a roster, the storage cannot be checked, and only the leader's own checks apply.
    if let Some(mut remaining) = roster {
        remaining.nodes.retain(|id, _| *id != node && !others.contains(id));
        check_storage(remote, &remaining).await.map_err(|why| ExitError::failed(format!("cannot {what}: {why}")))?;
    }

    let change =
        if others.is_empty() { MemberChange::Remove { node } } else { MemberChange::RemoveWith { node, others } };
    let Err(error) = change_members(remote, change, &what).await else { return Ok(()) };

    // A response may be lost, for example when the leader fails. The retry is then refused, because the node is no
    // longer a member. So an error counts as success if the node was a member before and is not one now. `others` need
    // no check, because they leave in the same step as `node`.
    let is_removed = was_member && remote.roster().await.is_ok_and(|roster| !roster.nodes.contains_key(&node));
    if is_removed { Ok(()) } else { Err(error) }
}

/// Fails if a storage fault makes it unsafe to shrink the cluster to the `remaining` members.
///
/// A node with a *storage fault* cannot use its disk, or lacks a file that it needs to start again. Such a node may
/// still respond, so the leader, which does not know of the fault, counts it for the remaining majority. This check
/// fills only that gap: if no remaining voter has a storage fault, the decision is left to the leader.
async fn check_storage(remote: &Remote, remaining: &Roster) -> Result<(), String> {
    let reports = remote.reports(remaining).await;
    let readiness = Readiness::of(&reports, remaining);
    // `unready` contains only voters, so the storage fault of a learner does not count.
    let has_faulty_voter =
        reports.iter().any(|report| report.has_storage_fault() && readiness.unready.contains_key(&report.id));
    if has_faulty_voter && !readiness.has_majority() {
        return Err(format!("no majority of the remaining nodes is ready{}", readiness.faults()));
    }
    Ok(())
}

/// `keelfs member replace`
async fn replace(args: ReplaceArgs, output: Output) -> ExitResult {
    // This runs on the machine of the new node. `local` has that node's data directory and certificate.
    let local = find::node(&args.local)?;
    let remote = find::cluster_with_own_keys(&args.remote, &local)?;
    let roster = remote.roster().await?;
    let old = find_member(&roster, &args.member)?;
    let entry = roster.nodes.get(&old).ok_or_else(|| no_member(&roster, old))?;
    if entry.answers == Some(true) && !args.yes {
        match confirm(&format!("node {old} is running and responds. Replace it anyway?"))? {
            Some(true) => {}
            Some(false) => return Err(ExitError::failed(format!("node {old} was not replaced"))),
            // There is no terminal to ask. Go on, because scripts replace running nodes to move them to new machines.
            None => warn(&format!("node {old} is running and responds; it is replaced anyway")),
        }
    }

    let node_address = match args.address {
        Some(node_address) => {
            check_new_address(&remote, &node_address, Some(old)).await?;
            node_address
        }
        // The new node takes the old node's address. That needs no check, because the members have already used it.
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

/// `keelfs member move`
async fn move_member(MoveArgs { member, address, unchecked, remote }: MoveArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&remote)?;
    let roster = remote.roster().await?;
    let node = find_member(&roster, &member)?;
    let entry = roster.nodes.get(&node).ok_or_else(|| no_member(&roster, node))?;
    let has_new_address = |entry: &RosterEntry| entry.member.address.parse().as_ref() == Ok(&address);
    if !has_new_address(entry) {
        check_release(&remote, node, entry).await?;
        // `check_address` listens on the port of the new address, and has the members connect to it. If the node
        // already runs at the new address, the port is taken, so that check is skipped.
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

/// Fails if the node runs an earlier release, which would not listen at its new address. Those releases do not answer a
/// request for the node's clock either, which is how they are recognized. A node that does not respond at all passes.
async fn check_release(remote: &Remote, node: NodeId, entry: &RosterEntry) -> ExitResult {
    let Ok(node_address) = entry.member.address.parse() else { return Ok(()) };
    let Some(address) = responds_at(remote, node, &node_address).await else { return Ok(()) };
    match remote.clock_of(address, Instant::now() + RESPONSE_TIMEOUT).await {
        Some(_) => Ok(()),
        None => Err(ExitError::failed(format!(
            "cannot move node {node}: it runs an earlier release, which would not listen at the new address; upgrade it first"
        ))),
    }
}

/// Looks up `node_address`, and returns the result if `node` runs and responds there.
async fn responds_at(remote: &Remote, node: NodeId, node_address: &NodeAddress) -> Option<SocketAddr> {
    let address = node_address.looked_up().await.ok()?;
    let status = remote.status_of(address, Instant::now() + RESPONSE_TIMEOUT).await.ok()?;
    (status.node == node).then_some(address)
}

/// `keelfs leave`
pub async fn leave(args: LeaveArgs, output: Output) -> ExitResult {
    let local = find::node(&args.local)?;
    let directory = local.open_node()?;
    let node = directory.node;
    let json = json!({ "left": node, "cluster": directory.cluster });
    let text = format!("node {node} has left cluster {}; {} can be deleted", directory.cluster, local.data.display());
    // The systemd service runs the node that the installed package's settings file describes. If another node leaves,
    // such as one named by `--data`, the service must stay.
    let is_node_of_service = || local.settings_of_service().is_some();
    let disable_service = || if is_node_of_service() { manager::disable_node() } else { Ok(()) };
    if directory.removed {
        // The node is removed already, so only its service is left.
        disable_service()?;
        return show_removal(output, json, &text, None);
    }

    let addresses = client::look_up(&members(&directory))?;
    let keys = client::load_keys(local.keys(args.tls.as_deref()).as_deref())?;
    let remote = Remote::to(addresses, directory.cluster, keys, args.timeout)?;
    remove_member(&remote, node, BTreeSet::new()).await?;
    let remaining = readiness_after_removal(&remote).await;
    if let Some(address) = directory.address().and_then(|own_address| own_address.resolve_blocking().ok()) {
        wait_until_ended(&remote, address, node).await;
    }
    disable_service()?;
    show_removal(output, json, &text, remaining.as_ref())
}

/// Wait until the removed node ends, which it does when it learns of its removal.
async fn wait_until_ended(remote: &Remote, address: SocketAddr, node: NodeId) {
    let mut progress = Progress::new();
    progress.show(&format!("waiting until node {node} has ended …"));
    while Instant::now() < remote.deadline() {
        match remote.status_of(address, Instant::now() + RESPONSE_TIMEOUT).await {
            Ok(status) if status.node == node => tokio::time::sleep(POLL_INTERVAL).await,
            _ => return,
        }
    }
}

/// The addresses of all members but one, in the form of `--node`.
fn addresses_except(roster: &Roster, except: NodeId) -> String {
    let others = roster.nodes.iter().filter(|(node, _)| **node != except);
    others.map(|(_, entry)| entry.member.address.clone()).collect::<Vec<_>>().join(",")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::raft::Member;

    #[test]
    fn the_list_shows_roles_and_which_nodes_respond() {
        let entry = |voter, becomes, lag, answers| RosterEntry {
            member: Member { becomes, ..Member::at("10.0.0.1:7700") },
            voter,
            incarnation: voter.then_some(3),
            holds: 0,
            lag,
            answers: Some(answers),
        };
        let nodes = [
            (1, entry(true, TargetRole::Voter, Some(0), true)),
            (2, entry(true, TargetRole::Voter, Some(40), false)),
            (6, entry(false, TargetRole::Instead(2), None, false)),
            (7, entry(false, TargetRole::Learner, Some(1), true)),
        ];
        let roster = Roster { leader: Some(1), changing: false, nodes: nodes.into() };
        let rows: Vec<MemberRow> = roster.nodes.iter().map(|(node, entry)| row(&roster, &[7], *node, entry)).collect();
        let shown = table(&rows);
        let cells =
            |line: &str| line.split("  ").map(str::trim).filter(|c| !c.is_empty()).collect::<Vec<_>>().join("|");
        let lines: Vec<String> = shown.lines().map(cells).collect();
        assert_eq!(lines[0], "NODE|ADDRESS|ROLE|LAG|START|STATE");
        assert_eq!(lines[1], "1|10.0.0.1:7700|leader|0|3|answers");
        assert_eq!(lines[2], "2|10.0.0.1:7700|voter|40|3|silent");
        assert_eq!(lines[3], "6|10.0.0.1:7700|learner, becomes voter instead of 2|-|-|silent");
        assert_eq!(lines[4], "7|10.0.0.1:7700|learner (witness)|1|-|answers");
    }
}
