//! `keelfs member remove` and `keelfs leave`: remove members, and show how many of the remaining voters may fail.

use super::address::RESPONSE_TIMEOUT;
use crate::cli::args::{LeaveArgs, RemoveArgs};
use crate::cli::find;
use crate::cli::output::Output;
use keelfs_machine::console::Progress;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::host::manager;
use keelfs_machine::node::changes::{change_members, find_member};
use keelfs_machine::remote::Remote;
use keelfs_machine::settings::local::members;
use keelfs_monitor::health::Readiness;
use keelfs_net::NodeId;
use keelfs_raft::{MemberChange, Roster};
use serde_json::{Value, json};
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a new leader may take to receive a response from all members.
const ROSTER_TIMEOUT: Duration = Duration::from_secs(2);

pub(super) async fn remove(args: RemoveArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args.remote)?;
    let roster = remote.roster().await?;
    let mut named = args.members.iter().map(|name| find_member(&roster, name)).collect::<ExitResult<BTreeSet<_>>>()?;
    // `MemberChange` and the JSON result name one node, and list any others separately. It does not matter which one is
    // `node`.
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

/// Removes the node of this machine.
pub async fn leave(args: LeaveArgs, output: Output) -> ExitResult {
    let local = find::node(&args.local)?;
    let directory = local.open_node()?;
    let node = directory.node;
    let json = json!({ "left": node, "cluster": directory.cluster });
    let text = format!("node {node} has left cluster {}; {} can be deleted", directory.cluster, local.data.display());
    // If another node leaves, such as one named by `--data`, the service must stay.
    let is_node_of_service = || local.settings_of_service().is_some();
    let disable_service = || if is_node_of_service() { manager::disable_node() } else { Ok(()) };
    if directory.removed {
        disable_service()?;
        return show_removal(output, json, &text, None);
    }

    let addresses = keelfs_client::look_up(&members(&directory))?;
    let keys = keelfs_client::load_keys(local.keys(args.tls.as_deref()).as_deref())?;
    let remote = Remote::to(addresses, directory.cluster, keys, args.timeout)?;
    remove_member(&remote, node, BTreeSet::new()).await?;
    let remaining = readiness_after_removal(&remote).await;
    if let Some(address) = directory.address().and_then(|own_address| own_address.resolve_blocking().ok()) {
        wait_until_ended(&remote, address, node).await;
    }
    disable_service()?;
    show_removal(output, json, &text, remaining.as_ref())
}

/// The node ends when it learns of its removal.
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

async fn remove_member(remote: &Remote, node: NodeId, others: BTreeSet<NodeId>) -> ExitResult {
    let roster = remote.roster().await.ok();
    let was_member = roster.as_ref().is_some_and(|roster| roster.nodes.contains_key(&node));
    let all: Vec<String> = [&node].into_iter().chain(&others).map(NodeId::to_string).collect();
    let what = format!("remove node {}", all.join(", "));
    // Without a roster, only the leader's own checks apply.
    if let Some(mut remaining) = roster {
        remaining.nodes.retain(|id, _| *id != node && !others.contains(id));
        check_remaining(remote, &remaining).await.map_err(|why| ExitError::failed(format!("cannot {what}: {why}")))?;
    }

    let change =
        if others.is_empty() { MemberChange::Remove { node } } else { MemberChange::RemoveWith { node, others } };
    let Err(error) = change_members(remote, change, &what).await else { return Ok(()) };

    // If a response is lost, the retry is refused, because the node is no longer a member. `others` need no check,
    // because they leave in the same step as `node`.
    let is_removed = was_member && remote.roster().await.is_ok_and(|roster| !roster.nodes.contains_key(&node));
    if is_removed { Ok(()) } else { Err(error) }
}

/// Fails if a storage fault or a link makes it unsafe to shrink the cluster to the `remaining` members.
///
/// The leader knows neither the storage faults of other nodes nor the links between them. This check fills only these
/// gaps, and leaves the rest to the leader.
async fn check_remaining(remote: &Remote, remaining: &Roster) -> Result<(), String> {
    let reports = remote.reports(remaining).await;
    let readiness = Readiness::of(&reports, remaining);
    // `unready` has only voters, so the fault of a learner does not count.
    let has_faulty_voter =
        reports.iter().any(|report| report.has_storage_fault() && readiness.unready.contains_key(&report.id));
    if (has_faulty_voter || readiness.lacks_link()) && !readiness.has_majority() {
        return Err(format!("no majority of the remaining nodes is ready{}", readiness.faults()));
    }
    Ok(())
}

/// `None`: no leader has answered.
///
/// If the removed node was the leader, its successor would report members as silent until they have responded. So this
/// waits a short time for them.
async fn readiness_after_removal(remote: &Remote) -> Option<Readiness> {
    let deadline = Instant::now() + ROSTER_TIMEOUT;
    loop {
        let roster = remote.roster().await.ok()?;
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
