//! The checks of the connections to the nodes that the user has named.

use super::finding::{Check, Finding};
use crate::client::Survey;
use crate::machine::remote::Remote;
use crate::monitor::health::{
    CLOCK_ADVICE, ClockOffset, NodeReport, Problem, Severity, damage, is_witness, setup, value,
};
use crate::net::{NodeId, NodeList, is_revocation};
use crate::proxy::NodeStatus;
use crate::raft::Roster;
use futures_util::future::join_all;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// The leader's clock gives files their times, and programs such as `make` and `rsync` compare them with those of this
/// machine.
const CLOCK_MAX: Duration = Duration::from_millis(500);
/// A change takes up to three round trips in sequence.
const ROUND_TRIP_MAX: Duration = Duration::from_millis(10);
/// The fastest of so many round trips counts: the others waited for something else.
const ROUND_TRIPS: usize = 5;
/// What is left of the ten seconds of the command.
const LOOKUP_TIME: Duration = Duration::from_secs(2);

/// What one node reported.
pub struct Probe {
    address: SocketAddr,
    /// `Err`: why there was no response.
    status: Result<NodeStatus, String>,
    roster: Option<Roster>,
    round_trip: Duration,
    clock: Option<ClockOffset>,
    metrics: Option<String>,
}

pub async fn probe_all(remote: &Remote, limit: Duration) -> Vec<Probe> {
    let deadline = remote.deadline().min(Instant::now() + limit);
    join_all(remote.nodes().iter().map(|address| probe(remote, *address, deadline))).await
}

async fn probe(remote: &Remote, address: SocketAddr, deadline: Instant) -> Probe {
    let status = remote.status_of(address, deadline).await;
    let mut probe = Probe { address, status, roster: None, round_trip: Duration::MAX, clock: None, metrics: None };
    let Ok(status) = &probe.status else { return probe };
    // It is connected now.
    probe.metrics = remote.client().metrics_of(status.node, address, deadline).await;
    probe.roster = remote.client().roster_of(status.node, address, deadline).await;
    for _ in 0..ROUND_TRIPS {
        let begun = Instant::now();
        let clock = ClockOffset::measure(remote.client(), address, deadline).await;
        let round_trip = begun.elapsed();
        if round_trip < probe.round_trip {
            probe.round_trip = round_trip;
            probe.clock = clock;
        }
    }
    probe
}

fn responding(probes: &[Probe]) -> impl Iterator<Item = (&Probe, &NodeStatus)> {
    probes.iter().filter_map(|probe| Some((probe, probe.status.as_ref().ok()?)))
}

/// Whether all members respond, to this machine and to their leader. `own_list`: the nodes that a client mounts.
pub async fn reached(remote: &Remote, probes: &[Probe], own_list: Option<NodeList>) -> Vec<Finding> {
    let check = Check::Nodes;
    if let Some(why) = probes.iter().filter_map(|probe| probe.status.as_ref().err()).find(|why| is_revocation(why)) {
        let advice = "run `keelfs setup --invitation - --new-keys`, and paste a new invitation";
        return vec![Check::Keys.bad(why, advice)];
    }
    // The roster of the leader is the newest, and says which members respond to the leader.
    let rosters = probes.iter().filter_map(|probe| probe.roster.as_ref()).filter(|roster| !roster.nodes.is_empty());
    let roster = rosters.max_by_key(|roster| (roster.failure_tolerance().is_some(), roster.leader.is_some()));
    let mut findings = Vec::new();
    let mut addresses = BTreeMap::new();
    if let Some(roster) = roster {
        addresses = remote.client().addresses(roster, Instant::now() + LOOKUP_TIME).await;
        findings.extend(own_list.and_then(|list| outdated(&list, roster)));
        findings.extend(of_members(roster, &addresses, probes));
    }
    for probe in probes {
        let Err(why) = &probe.status else { continue };
        let node = addresses.iter().find(|(_, address)| **address == probe.address);
        let name = node.and_then(|(node, _)| Some(roster?.nodes.get(node)?.member.address.clone()));
        let advice = if roster.is_some() && node.is_none() {
            "no member has this address: correct the list of nodes"
        } else {
            "start the node there, or correct its address, or open its port in the firewall"
        };
        findings
            .push(check.bad(format!("no connection to {}: {why}", name.unwrap_or(probe.address.to_string())), advice));
    }
    let mut survey = Survey::default();
    responding(probes)
        .for_each(|(probe, status)| survey.clusters.entry(status.cluster).or_default().push(probe.address));
    let mixed = survey.choose().map_or_else(|error| Some(error.to_string()), |chosen| chosen?.1);
    findings.extend(mixed.map(|mixed| check.bad(mixed, "correct the list of nodes, on all machines")));
    let reached: BTreeSet<NodeId> = responding(probes).map(|(_, status)| status.node).collect();
    let members: BTreeSet<NodeId> = addresses.into_keys().collect();
    if findings.is_empty() {
        let respond = if reached.len() == 1 { "responds" } else { "respond" };
        findings.push(check.good(format!("{} {respond}", nodes(&reached))));
        let others: BTreeSet<NodeId> = members.difference(&reached).copied().collect();
        if !others.is_empty() {
            findings.push(check.skipped(format!("{}: name all nodes with --node", nodes(&others))));
        }
    }
    findings
}

/// What the probes alone do not show.
fn of_members(roster: &Roster, addresses: &BTreeMap<NodeId, SocketAddr>, probes: &[Probe]) -> Vec<Finding> {
    let mut findings = Vec::new();
    let has_failed = |address| probes.iter().any(|probe| probe.address == address && probe.status.is_err());
    for (node, entry) in &roster.nodes {
        let name = &entry.member.address;
        match addresses.get(node) {
            None => findings.push(Check::Nodes.bad(
                format!("cannot look up {name}, which is node {node}"),
                "check DNS and /etc/hosts. If the machine is lost, replace or remove its node (docs/membership.md)",
            )),
            Some(address) if entry.answers == Some(false) && !has_failed(*address) => {
                findings.push(Check::Nodes.bad(format!("the leader does not reach {name}"), "see `keelfs status`"));
            }
            Some(_) => {}
        }
    }
    if roster.leader.is_none() {
        findings.push(Check::Nodes.bad("the nodes have no leader", "see `keelfs status`"));
    }
    findings
}

/// A running mount follows the members, but the next one starts from the list.
fn outdated(list: &NodeList, roster: &Roster) -> Option<Finding> {
    let listed: BTreeSet<_> = list.0.iter().map(ToString::to_string).collect();
    let members: BTreeSet<_> = roster.nodes.values().map(|entry| entry.member.address.clone()).collect();
    (listed != members).then(|| {
        let members = Vec::from_iter(members).join(",");
        Check::Nodes.bad(format!("this client knows {list}, but the members are {members}"), "run `keelfs setup`")
    })
}

/// Nodes that accept other keys than the rest.
pub fn keys(probes: &[Probe]) -> Vec<Finding> {
    let report = |(probe, status): (&Probe, &NodeStatus)| {
        Some(NodeReport::of(status.node, probe.address, Ok(status.clone())).with_metrics(probe.metrics.as_ref()?))
    };
    let reports: Vec<NodeReport> = responding(probes).filter_map(report).collect();
    let warnings = setup(&reports).into_iter().filter(|problem| problem.severity == Severity::Warning);
    let found = warnings.map(|Problem { node, what, advice, .. }| {
        Check::Keys.bad(node.map(|node| format!("node {node}: ")).unwrap_or_default() + &what, advice)
    });
    found.collect()
}

/// Disks of the nodes that are full or damaged.
pub fn disks(probes: &[Probe]) -> Vec<Finding> {
    let mut findings = Vec::new();
    for (probe, status @ NodeStatus { node, replica, .. }) in responding(probes) {
        if replica.storage_full {
            // Deleted files free nothing on a witness.
            let is_witness = probe.metrics.as_ref().is_some_and(|metrics| is_witness(metrics, *node));
            let advice =
                if is_witness { "see `keelfs status`" } else { "free space there, or delete files of the tree" };
            findings.push(Check::DiskSpace.bad(format!("the disk of node {node} is full"), advice));
        }
        for Problem { what, advice, .. } in damage(&NodeReport::of(*node, probe.address, Ok(status.clone()))) {
            findings.push(Check::Nodes.bad(format!("node {node}: {what}"), advice));
        }
    }
    findings
}

/// The containers and services that the mounts of any machine cannot bring back.
pub fn stranded(probes: &[Probe]) -> Option<Finding> {
    let (newest, _) = responding(probes).max_by_key(|(_, status)| status.replica.applied)?;
    let count = value(newest.metrics.as_ref()?, "keelfs_stranded_programs").filter(|count| *count > 0.0)?;
    let found = format!("containers and services of the cluster that do not work: {count}");
    Some(Check::Mounts.bad(found, "run `keelfs status`, which names each of them with a remedy"))
}

pub fn clocks(probes: &[Probe]) -> Vec<Finding> {
    let check = Check::Clock;
    let clocks: Vec<_> = responding(probes).filter_map(|(probe, status)| Some((status.node, probe.clock?))).collect();
    let off = clocks.iter().filter(|(_, clock)| clock.exceeds(CLOCK_MAX)).map(|(node, clock)| {
        check.bad(format!("the clock of node {node} is {clock} that of this machine"), CLOCK_ADVICE)
    });
    let found: Vec<Finding> = off.collect();
    match (found.is_empty(), clocks.is_empty()) {
        (false, _) => found,
        (true, true) => {
            vec![check.skipped("no node reported its time: they do not respond, or run an earlier release")]
        }
        (true, false) => vec![check.good(format!("the nodes differ by less than {CLOCK_MAX:?} from this machine"))],
    }
}

pub fn round_trips(probes: &[Probe]) -> Option<Finding> {
    let (probe, status) = responding(probes).max_by_key(|(probe, _)| probe.round_trip)?;
    let found = format!("{:.1} ms to node {}, the farthest", probe.round_trip.as_secs_f64() * 1e3, status.node);
    let advice = "every change waits for several round trips: use nodes in one place, or a better network";
    Some(Check::RoundTrips.judge(probe.round_trip <= ROUND_TRIP_MAX, found, advice))
}

pub fn versions(probes: &[Probe]) -> Option<Finding> {
    let mut versions: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
    for (_, status) in responding(probes) {
        versions.entry(&status.version).or_default().insert(status.node);
    }
    let found: Vec<_> = versions.iter().map(|(version, which)| format!("{version} on {}", nodes(which))).collect();
    let advice = "complete the upgrade: some features wait until all nodes run the same release";
    (!found.is_empty()).then(|| Check::Versions.judge(found.len() == 1, found.join(", "), advice))
}

fn nodes(which: &BTreeSet<NodeId>) -> String {
    let list: Vec<_> = which.iter().map(NodeId::to_string).collect();
    format!("{} {}", if list.len() == 1 { "node" } else { "nodes" }, list.join(", "))
}
