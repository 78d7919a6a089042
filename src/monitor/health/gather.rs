//! Asks all nodes for their reports, at the same time.
//!
//! A node tells most facts about itself. But only the leader knows which nodes keep up with it, and since when a node
//! is down. So once all nodes have answered, the leader's metrics complete the report of each node.

use super::catching_up;
use super::clock_offset::ClockOffset;
use super::incidents::IncidentReport;
use super::losses::LossReport;
use super::report::{NodeReport, leader, with_lags};
use super::series::{of_member, value};
use super::witnesses::{WitnessReport, is_witness};
use crate::names;
use futures_util::future::join_all;
use keelfs_net::{NetError, NodeId};
use keelfs_proxy::{ClusterClient, NodeStatus};
use keelfs_raft::Roster;
use std::collections::BTreeMap;
use std::net::{Ipv4Addr, SocketAddr};
use std::time::{Duration, Instant};

/// How long a node may take to accept the connection and report its status, and then again for the rest of its report.
const NODE_TIMEOUT: Duration = Duration::from_secs(2);
/// The time for the status of a node that answers the leader. Connecting takes a second longer for each lost packet.
const RUNNING_NODE_TIMEOUT: Duration = Duration::from_secs(4);
/// A running node counts as cut off if the leader has not heard it for so long.
const CUT_OFF_SECONDS: u64 = 5;

pub async fn gather(client: &ClusterClient, nodes: impl IntoIterator<Item = (NodeId, SocketAddr)>) -> Vec<NodeReport> {
    let (reports, _metrics) = gather_with_metrics(client, nodes, |_| NODE_TIMEOUT).await;
    reports
}

/// Also returns the text of each node's metrics. A member that `addresses` lacks has a host name that does not resolve.
/// It counts as down, because the name of a dead machine often disappears with the machine.
pub async fn gather_members(
    client: &ClusterClient,
    roster: &Roster,
    addresses: BTreeMap<NodeId, SocketAddr>,
) -> (Vec<NodeReport>, BTreeMap<NodeId, String>) {
    let is_running = |id| roster.nodes.get(&id).is_some_and(|entry| entry.answers == Some(true));
    let status_time = |id| if is_running(id) { RUNNING_NODE_TIMEOUT } else { NODE_TIMEOUT };
    let (found, metrics) = gather_with_metrics(client, addresses, status_time).await;
    let mut reports = Vec::new();
    for (&id, entry) in &roster.nodes {
        let host = entry.member.address.clone();
        let report = found.iter().find(|report| report.id == id).cloned().unwrap_or_else(|| {
            let why = format!("cannot look up {host} in DNS or /etc/hosts");
            let report = NodeReport::of(id, (Ipv4Addr::UNSPECIFIED, 0).into(), Err(why));
            NodeReport { down_seconds: down_seconds(id, leader(&found), &metrics), ..report }
        });
        // A witness that is down cannot report that it is a witness, but the metrics of the other nodes say so.
        let is_known_witness = metrics.values().any(|metrics| is_witness(metrics, id));
        let witness = report.witness.clone().or(is_known_witness.then(WitnessReport::default));
        reports.push(NodeReport { host, witness, ..report });
    }

    let away = data_nodes_away(&reports, roster, metrics_of(leader(&reports), &metrics));
    for witness in reports.iter_mut().filter_map(|report| report.witness.as_mut()) {
        witness.kept_for.clone_from(&away);
    }
    (reports, metrics)
}

/// The voting data nodes for which witnesses must keep data.
///
/// A witness frees data once the data nodes that store it are a majority of the voters. So with four data nodes and a
/// witness, one data node can be away, and the result is empty.
fn data_nodes_away(reports: &[NodeReport], roster: &Roster, leaders_metrics: &str) -> Vec<NodeId> {
    let voters = || reports.iter().filter(|report| roster.nodes.get(&report.id).is_some_and(|entry| entry.voter));
    let data_nodes = voters().filter(|report| report.witness.is_none());
    let (present, away): (Vec<_>, Vec<_>) = data_nodes.partition(|report| stores_new_data(report, leaders_metrics));
    if present.len() > voters().count() / 2 { Vec::new() } else { away.iter().map(|report| report.id).collect() }
}

fn stores_new_data(report: &NodeReport, leaders_metrics: &str) -> bool {
    let is_heard = silent_seconds(leaders_metrics, report.id).is_some_and(|seconds| seconds < CUT_OFF_SECONDS);
    let is_leader = report.role == "leader";
    // Without the leader's metrics, no node is known to be cut off.
    let is_unknown = leaders_metrics.is_empty();
    let is_reached = is_heard || is_leader || is_unknown;
    is_reached && report.storage_full == Some(false) && !report.is_behind()
}

async fn gather_with_metrics(
    client: &ClusterClient,
    nodes: impl IntoIterator<Item = (NodeId, SocketAddr)>,
    status_time: impl Fn(NodeId) -> Duration,
) -> (Vec<NodeReport>, BTreeMap<NodeId, String>) {
    let asked = nodes.into_iter().map(|(id, address)| ask_node(client, id, address, status_time(id)));
    let answers = join_all(asked).await;
    let mut reports = Vec::new();
    let mut metrics = BTreeMap::new();
    for (report, text) in answers {
        if let Some(text) = text {
            metrics.insert(report.id, text);
        }
        reports.push(report);
    }

    let leader = leader(&reports);
    for report in &mut reports {
        add_leaders_view(report, leader, &metrics);
    }
    (with_lags(reports), metrics)
}

async fn ask_node(
    client: &ClusterClient,
    id: NodeId,
    address: SocketAddr,
    status_time: Duration,
) -> (NodeReport, Option<String>) {
    let status = status_of(client, id, address, Instant::now() + status_time).await;
    let mut report = NodeReport::of(id, address, status);
    // Connecting to a far node may have used up most of the first time limit.
    let deadline = Instant::now() + NODE_TIMEOUT;
    let mut metrics = None;
    if report.responds() {
        // The clock is asked first, so that its response does not wait behind the metrics.
        let clock = clock_of(client, id, address, deadline);
        (report.clock, metrics) = tokio::join!(biased; clock, client.metrics_of(id, address, deadline));
    }
    // A client with a scoped certificate gets neither the process id nor the metrics.
    let has_complete_status = report.pid.is_some();
    report.lacks_metrics = has_complete_status && metrics.is_none();

    // The metrics only count losses and incidents. A query for the details would show up in the node's rate of reads,
    // so it is made only if a count is not zero.
    let text = metrics.as_deref().unwrap_or_default();
    let has_some = |series| value(text, series) > Some(0.0);
    if [names::FENCED_PROGRAMS, names::STRANDED_PROGRAMS, names::RESTARTED_PROGRAMS].into_iter().any(has_some) {
        let incidents = client.incidents_of(id, address, deadline).await.unwrap_or_default();
        report.incidents = incidents.iter().map(IncidentReport::from).collect();
    }
    if has_some(names::LOSSES) {
        let losses = client.losses_of(id, address, deadline).await.unwrap_or_default();
        report.losses = losses.iter().map(LossReport::from).collect();
    }
    (report.with_metrics(text), metrics)
}

fn add_leaders_view(report: &mut NodeReport, leader: Option<NodeId>, metrics: &BTreeMap<NodeId, String>) {
    let id = report.id;
    let leaders_metrics = metrics_of(leader, metrics);
    let flag = |text, name| of_member(text, name, id).map(|value| value > 0);
    report.ready = flag(leaders_metrics, names::MEMBER_READY);
    // A leader of an earlier release does not report shutdowns.
    let by_leader = flag(leaders_metrics, names::MEMBER_SHUTTING_DOWN);
    let by_itself = flag(metrics_of(Some(id), metrics), names::MEMBER_SHUTTING_DOWN);
    report.shutting_down = by_leader.or(by_itself) == Some(true);
    report.down_seconds = down_seconds(id, leader, metrics).filter(|_| !report.responds());
    report.catch_up = report.catch_up.or(catching_up::parse(leaders_metrics, id));
    // A former leader may still claim to lead, for example if its disk hangs, so that it cannot store the new term.
    if report.role == "leader" && leader != Some(id) {
        report.role = "deposed".into();
    }
}

fn metrics_of(node: Option<NodeId>, metrics: &BTreeMap<NodeId, String>) -> &str {
    node.and_then(|node| metrics.get(&node)).map_or("", String::as_str)
}

fn silent_seconds(leaders_metrics: &str, member: NodeId) -> Option<u64> {
    of_member(leaders_metrics, names::MEMBER_SILENT_SECONDS, member)
}

/// The leader may never have had a response from the member, as when that member was the previous leader. Then the
/// probes of the other nodes tell.
fn down_seconds(member: NodeId, leader: Option<NodeId>, metrics: &BTreeMap<NodeId, String>) -> Option<u64> {
    let by_probes = metrics.values().filter_map(|metrics| of_member(metrics, names::LINK_DOWN_SECONDS, member));
    silent_seconds(metrics_of(leader, metrics), member).or(by_probes.max())
}

async fn status_of(
    client: &ClusterClient,
    id: NodeId,
    address: SocketAddr,
    deadline: Instant,
) -> Result<NodeStatus, String> {
    // The status page runs inside a node, which may be unable to connect to its own address.
    let is_in_this_process = client.node() == Some(id);
    if is_in_this_process {
        client.status(deadline).await.map_err(|why| why.to_string())
    } else {
        client.status_of(address, deadline).await.map_err(|why| without_number(&why))
    }
}

/// A node refuses a connection from itself, and warns.
async fn clock_of(client: &ClusterClient, id: NodeId, address: SocketAddr, deadline: Instant) -> Option<ClockOffset> {
    let is_in_this_process = client.node() == Some(id);
    if is_in_this_process { None } else { ClockOffset::measure(client, address, deadline).await }
}

/// The error as text, without the number that `std::io::Error` appends.
fn without_number(why: &NetError) -> String {
    let text = why.to_string();
    text.split(" (os error").next().unwrap_or_default().into()
}
