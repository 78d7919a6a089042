//! The checks of the connections to the nodes that the user has named, and the problems of their cluster.

use super::finding::{Check, Finding};
use crate::client::Survey;
use crate::machine::remote::Remote;
use crate::monitor::health::{CLOCK_ADVICE, ClockOffset, Overview, Problem, Severity};
use crate::net::{NodeId, NodeList, is_revocation};
use crate::proxy::NodeStatus;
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

/// What one node reported.
pub struct Probe {
    address: SocketAddr,
    /// `Err`: why there was no response.
    status: Result<NodeStatus, String>,
    round_trip: Duration,
    clock: Option<ClockOffset>,
}

pub async fn probe_all(remote: &Remote, limit: Duration) -> Vec<Probe> {
    let deadline = remote.deadline().min(Instant::now() + limit);
    join_all(remote.nodes().iter().map(|address| probe(remote, *address, deadline))).await
}

async fn probe(remote: &Remote, address: SocketAddr, deadline: Instant) -> Probe {
    let status = remote.status_of(address, deadline).await;
    let mut probe = Probe { address, status, round_trip: Duration::MAX, clock: None };
    if probe.status.is_err() {
        return probe;
    }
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

/// Whether the named nodes respond. `own_list`: the nodes that a client mounts.
pub fn reached(probes: &[Probe], overview: Option<&Overview>, own_list: Option<NodeList>) -> Vec<Finding> {
    let check = Check::Nodes;
    if let Some(why) = probes.iter().filter_map(|probe| probe.status.as_ref().err()).find(|why| is_revocation(why)) {
        let advice = "run `keelfs setup --invitation - --new-keys`, and paste a new invitation";
        return vec![Check::Keys.bad(why, advice)];
    }
    let members: Vec<_> = overview.iter().flat_map(|overview| &overview.nodes).map(|node| &node.report).collect();
    let hosts = members.iter().map(|member| member.host.clone()).collect();
    let mut findings = Vec::from_iter(own_list.and_then(|list| outdated(&list, hosts)));
    for probe in probes {
        let Err(why) = &probe.status else { continue };
        let name = members.iter().find(|member| member.address == probe.address).map(|member| member.host.clone());
        let advice = if !members.is_empty() && name.is_none() {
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
    let members: BTreeSet<NodeId> = members.iter().map(|member| member.id).collect();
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

/// A running mount follows the members, but the next one starts from the list.
fn outdated(list: &NodeList, members: BTreeSet<String>) -> Option<Finding> {
    let listed: BTreeSet<_> = list.0.iter().map(ToString::to_string).collect();
    (!members.is_empty() && listed != members).then(|| {
        let members = Vec::from_iter(members).join(",");
        Check::Nodes.bad(format!("this client knows {list}, but the members are {members}"), "run `keelfs setup`")
    })
}

/// What needs attention according to `keelfs status`, unless a probe has found the same.
pub fn problems(overview: &Overview, probes: &[Probe]) -> Vec<Finding> {
    let finding = |problem: &Problem| {
        let report = problem.node.and_then(|node| overview.report(node));
        let probe = probes.iter().find(|probe| report.is_some_and(|report| report.address == probe.address));
        let check = match problem.name {
            "node-down" if probe.is_some_and(|probe| probe.status.is_err()) => return None,
            "wrong-clock" if probe.is_some() || report.is_none() => return None,
            "wrong-clock" => Check::Clock,
            "no-majority" | "node-down" | "node-cut-off" | "damage" | "state-differs" => Check::Nodes,
            "data-missing" | "node-crashes" => Check::Nodes,
            "disk-full" | "disk-fills-up" | "cluster-full" | "disk-unusable" => Check::DiskSpace,
            "keys-differ" | "keys-refused" | "keys-expire" => Check::Keys,
            "programs-stranded" => Check::Mounts,
            "schedule-fails" => Check::Snapshots,
            _ => Check::Cluster,
        };
        let label = report.map(|report| report.label() + ": ").unwrap_or_default();
        Some(check.bad(label + &problem.what, &problem.advice))
    };
    overview.problems.iter().filter(|problem| problem.severity != Severity::Notice).filter_map(finding).collect()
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
