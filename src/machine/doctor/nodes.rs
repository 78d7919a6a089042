//! The checks of the connections to the nodes that the user has named, and the problems of their cluster.
//!
//! The checks have two sources: a [`Probe`] of each address, and the [`Overview`], which is missing if the cluster has
//! not answered in time. A problem that both sources show is reported only once.

use super::finding::{Check, Finding};
use crate::remote::Remote;
use futures_util::future::join_all;
use keelfs_base::timing::{NEAR_TIME, ROUND_TRIP_MAX};
use keelfs_client::ClusterProbe;
use keelfs_monitor::health::clients::ClientReport;
use keelfs_monitor::health::{
    CLOCK_ADVICE, ClockOffset, Member, NodeReport, Overview, Problem, ReadersReport, Severity,
};
use keelfs_net::{NodeId, NodeList, is_revocation};
use keelfs_proxy::NodeStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

/// How far a node's wall clock may be from this machine's. The leader's wall clock gives files their times, and
/// programs such as `make` and `rsync` compare them with the times of this machine.
const CLOCK_MAX: Duration = Duration::from_millis(500);
/// The fastest round trip counts, because the others also waited for something else.
const ROUND_TRIPS: usize = 5;

pub struct Probe {
    address: SocketAddr,
    status: Result<NodeStatus, String>,
    /// The fastest one.
    round_trip: Option<Duration>,
    /// As measured in that round trip.
    clock: Option<ClockOffset>,
}

pub async fn probe_all(remote: &Remote, limit: Duration) -> Vec<Probe> {
    let deadline = remote.deadline().min(Instant::now() + limit);
    join_all(remote.nodes().iter().map(|address| probe(remote, *address, deadline))).await
}

async fn probe(remote: &Remote, address: SocketAddr, deadline: Instant) -> Probe {
    let status = remote.status_of(address, deadline).await;
    let mut probe = Probe { address, status, round_trip: None, clock: None };
    if probe.status.is_err() {
        return probe;
    }
    for _ in 0..ROUND_TRIPS {
        let begun = Instant::now();
        let clock = ClockOffset::measure(remote.client(), address, deadline).await;
        let round_trip = begun.elapsed();
        if clock.is_some() && probe.round_trip.is_none_or(|fastest| round_trip < fastest) {
            probe.round_trip = Some(round_trip);
            probe.clock = clock;
        }
    }
    probe
}

fn responding(probes: &[Probe]) -> impl Iterator<Item = (&Probe, &NodeStatus)> {
    probes.iter().filter_map(|probe| Some((probe, probe.status.as_ref().ok()?)))
}

/// If this machine is a client, `client_list` is the list of nodes with which its mounts start.
pub fn check_responses(probes: &[Probe], overview: Option<&Overview>, client_list: Option<NodeList>) -> Vec<Finding> {
    let check = Check::Nodes;
    // A revoked certificate makes probes fail although their nodes run, so the advice of `no_connection` would not
    // help.
    if let Some(why) = probes.iter().filter_map(|probe| probe.status.as_ref().err()).find(|why| is_revocation(why)) {
        let advice = "run `keelfs setup --invitation - --new-keys`, and paste a new invitation";
        return vec![Check::Keys.bad(why, advice)];
    }

    let members: Vec<_> = overview.iter().flat_map(|overview| &overview.nodes).map(|node| &node.report).collect();
    let member_hosts = members.iter().map(|member| member.host.clone()).collect();
    let mut findings = Vec::from_iter(client_list.and_then(|list| outdated_list(&list, member_hosts)));
    findings.extend(probes.iter().filter_map(|probe| no_connection(probe, &members)));
    findings.extend(mixed_clusters(probes));

    if findings.is_empty() {
        let reached: BTreeSet<NodeId> = responding(probes).map(|(_, status)| status.node).collect();
        let respond = if reached.len() == 1 { "responds" } else { "respond" };
        findings.push(check.good(format!("{} {respond}", list_of(&reached))));
        // Every probe has succeeded, so a member that was not reached is one that the user has not named.
        let unprobed: BTreeSet<NodeId> =
            members.iter().map(|member| member.id).filter(|member| !reached.contains(member)).collect();
        if !unprobed.is_empty() {
            findings.push(check.skipped(format!("{}: name all nodes with --node", list_of(&unprobed))));
        }
    }
    findings
}

/// `members` is empty if the members are unknown.
fn no_connection(probe: &Probe, members: &[&NodeReport]) -> Option<Finding> {
    let Err(why) = &probe.status else { return None };
    let member = members.iter().find(|member| member.address == probe.address);
    let advice = if !members.is_empty() && member.is_none() {
        "no member has this address: correct the list of nodes"
    } else {
        "start the node there, or correct its address, or open its port in the firewall"
    };
    let name = member.map_or(probe.address.to_string(), |member| member.host.clone());
    Some(Check::Nodes.bad(format!("no connection to {name}: {why}"), advice))
}

fn mixed_clusters(probes: &[Probe]) -> Option<Finding> {
    let mut by_cluster = ClusterProbe::default();
    for (probe, status) in responding(probes) {
        by_cluster.clusters.entry(status.cluster).or_default().push(probe.address);
    }
    let found = match by_cluster.choose() {
        // The clusters are unrelated.
        Err(error) => error.to_string(),
        // `keelfs recover` has replaced one cluster by another, but nodes of the former one still run.
        Ok(Some((_current_cluster, Some(warning)))) => warning,
        Ok(_) => return None,
    };
    Some(Check::Nodes.bad(found, "correct the list of nodes, on all machines"))
}

/// A running mount follows the changes of the members, but the next mount starts from the list. `members` is empty if
/// they are unknown.
fn outdated_list(list: &NodeList, members: BTreeSet<String>) -> Option<Finding> {
    let listed: BTreeSet<_> = list.0.iter().map(ToString::to_string).collect();
    if members.is_empty() || listed == members {
        return None;
    }
    let members = Vec::from_iter(members).join(",");
    Some(Check::Nodes.bad(format!("this client knows {list}, but the members are {members}"), "run `keelfs setup`"))
}

pub fn problems(overview: &Overview, probes: &[Probe]) -> Vec<Finding> {
    let serious = overview.problems.iter().filter(|problem| problem.severity != Severity::Notice);
    serious.filter_map(|problem| finding_for(problem, overview, probes)).collect()
}

/// `None`: the probes cover that problem.
fn finding_for(problem: &Problem, overview: &Overview, probes: &[Probe]) -> Option<Finding> {
    let report = problem.node.and_then(|node| overview.report(node));
    let probe = probes.iter().find(|probe| report.is_some_and(|report| report.address == probe.address));
    let check = match problem.name {
        // `check_responses` reports a node whose probe has failed.
        "node-down" if probe.is_some_and(|probe| probe.status.is_err()) => return None,
        // `clocks` reports each probed node.
        "wrong-clock" if probe.is_some() => return None,
        // If all nodes differ from this machine by about the same offset, the problem blames this machine's clock, and
        // names no node. `clocks` reports the same offset for each probed node.
        "wrong-clock" if report.is_none() => return None,
        "wrong-clock" => Check::Clock,
        "no-majority" | "node-down" | "node-cut-off" | "damage" | "state-differs" => Check::Nodes,
        "data-missing" | "node-crashes" | "link-down" => Check::Nodes,
        "disk-full" | "disk-fills-up" | "cluster-full" | "disk-unusable" => Check::DiskSpace,
        "keys-differ" | "keys-refused" | "keys-expire" => Check::Keys,
        "programs-stranded" => Check::Mounts,
        "schedule-fails" => Check::Snapshots,
        _ => Check::Cluster,
    };
    let label = report.map(|report| report.label() + ": ").unwrap_or_default();
    Some(check.bad(label + &problem.what, &problem.advice))
}

pub fn clocks(probes: &[Probe]) -> Vec<Finding> {
    let check = Check::Clock;
    let clocks: Vec<_> = responding(probes).filter_map(|(probe, status)| Some((status.node, probe.clock?))).collect();
    if clocks.is_empty() {
        return vec![check.skipped("no node reported its time: they do not respond, or run an earlier release")];
    }
    let mut findings = Vec::new();
    for (node, clock) in clocks.iter().filter(|(_, clock)| clock.exceeds(CLOCK_MAX)) {
        findings.push(check.bad(format!("the clock of node {node} is {clock} that of this machine"), CLOCK_ADVICE));
    }
    if findings.is_empty() {
        findings.push(check.good(format!("the nodes differ by less than {CLOCK_MAX:?} from this machine")));
    }
    findings
}

pub fn round_trips(probes: &[Probe], overview: Option<&Overview>) -> Vec<Finding> {
    let measured = responding(probes).filter_map(|(probe, status)| Some((status.node, probe.round_trip?)));
    let round_trips: BTreeMap<NodeId, Duration> = measured.collect();
    let mut findings = Vec::new();
    if let Some(overview) = overview {
        findings.extend(far_leader(&overview.nodes, &round_trips));
        findings.extend(overview.nodes.iter().flat_map(|node| far_readers(&node.report, &overview.clients)));
    }
    // A good finding would seem to contradict the others.
    let is_shown = |finding: &Finding| finding.needs_change() || findings.is_empty();
    let farthest = farthest_node(&round_trips).filter(is_shown);
    findings.extend(farthest);
    findings
}

fn farthest_node(round_trips: &BTreeMap<NodeId, Duration>) -> Option<Finding> {
    let (farthest, longest) = round_trips.iter().max_by_key(|(_, time)| **time)?;
    let found = format!("{:.1} ms to node {farthest}, the farthest", longest.as_secs_f64() * 1e3);
    let advice = format!("keelfs is made for up to {ROUND_TRIP_MAX:?}: use nearer nodes, or a better network");
    // A measurement also contains the time that the two machines take.
    Some(Check::RoundTrips.good_if(*longest <= ROUND_TRIP_MAX + NEAR_TIME, found, &advice))
}

fn far_leader(members: &[Member], round_trips: &BTreeMap<NodeId, Duration>) -> Option<Finding> {
    let nearer = nearer_leader(members, round_trips)?;
    let leader = &members.iter().find(|member| member.report.role == "leader")?.report;
    let distance_ms = round_trips.get(&leader.id)?.as_millis();
    let found = format!("{} leads from {distance_ms} ms away, which slows down each change from here", leader.label());
    Some(Check::RoundTrips.bad(found, format!("a majority is nearer, so run `keelfs member lead {nearer}`")))
}

fn far_readers(node: &NodeReport, clients: &[ClientReport]) -> Vec<Finding> {
    let finding = |reader: String, delay_ms| {
        let found = format!("each change waits {delay_ms} ms longer for {reader}, which is far, and keeps reading");
        let advice = "if its programs may see data that is a moment old, mount there with `consistency=local`, and \
                      without `notify`. Otherwise move them nearer (docs/sites.md)";
        Check::RoundTrips.bad(found, advice)
    };
    let ReadersReport { node_delay_ms, client_delay_ms, client_session } = node.far_readers;
    let client = match clients.iter().find(|client| Some(client.session) == client_session) {
        Some(client) => format!("{} on {}", client.purpose, client.machine),
        None => format!("a client of {}", node.label()),
    };
    let of_node = node_delay_ms.map(|delay_ms| finding(node.label(), delay_ms));
    let of_client = client_delay_ms.map(|delay_ms| finding(client, delay_ms));
    of_node.into_iter().chain(of_client).collect()
}

/// The nearest node that could lead, if a majority is much nearer to this machine than the leader is.
fn nearer_leader(members: &[Member], round_trips: &BTreeMap<NodeId, Duration>) -> Option<NodeId> {
    let leader = members.iter().find(|member| member.report.role == "leader")?;
    let to_leader = *round_trips.get(&leader.report.id)?;
    let round_trip = |member: &Member| round_trips.get(&member.report.id).copied();
    let is_much_nearer = |member: &&Member| round_trip(member).is_some_and(|time| 2 * time + NEAR_TIME < to_leader);

    let voters = || members.iter().filter(|member| member.voter);
    let near: Vec<&Member> = voters().filter(|member| !member.unready).filter(is_much_nearer).collect();
    if 2 * near.len() <= voters().count() {
        return None;
    }
    let data_nodes = near.into_iter().filter(|member| member.report.witness.is_none());
    data_nodes.min_by_key(|member| round_trip(member)).map(|member| member.report.id)
}

pub fn versions(probes: &[Probe]) -> Option<Finding> {
    let mut versions: BTreeMap<&str, BTreeSet<NodeId>> = BTreeMap::new();
    for (_, status) in responding(probes) {
        versions.entry(&status.version).or_default().insert(status.node);
    }
    let found: Vec<_> = versions.iter().map(|(version, nodes)| format!("{version} on {}", list_of(nodes))).collect();
    let advice = "complete the upgrade: some features wait until all nodes run the same release";
    (!found.is_empty()).then(|| Check::Versions.good_if(found.len() == 1, found.join(", "), advice))
}

fn list_of(nodes: &BTreeSet<NodeId>) -> String {
    let list: Vec<_> = nodes.iter().map(NodeId::to_string).collect();
    format!("{} {}", if list.len() == 1 { "node" } else { "nodes" }, list.join(", "))
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_monitor::health::samples::report;

    /// The advice for three voters at these distances in milliseconds, of which node 1 leads.
    fn advice(distances: [u64; 3], unready: NodeId) -> Option<String> {
        let members = [1, 2, 3].map(|node| Member {
            report: report(node, if node == 1 { "Leader" } else { "Follower" }, 3),
            name: String::new(),
            voter: true,
            unready: node == unready,
            rates: None,
        });
        far_leader(&members, &(1..).zip(distances.map(Duration::from_millis)).collect())?.change
    }

    #[test]
    fn another_leader_is_advised_only_if_a_ready_majority_is_much_nearer() {
        assert!(advice([80, 1, 0], 0).unwrap().ends_with("`keelfs member lead 3`"));
        assert_eq!(advice([80, 1, 0], 2), None, "node 2 is not ready");
        assert_eq!(advice([80, 80, 0], 0), None, "this machine is the far one");
        assert_eq!(advice([5, 1, 0], 0), None, "one site");
    }

    #[test]
    fn a_far_reader_is_named_with_the_remedy() {
        let mount = ClientReport {
            session: 12,
            machine: "web".into(),
            purpose: "mount /srv".into(),
            release: None,
            options: None,
            rates: Default::default(),
        };
        let found =
            |metrics| far_readers(&report(3, "Follower", 3).with_metrics(metrics), std::slice::from_ref(&mount));
        assert_eq!(found("keelfs_far_node_delay_seconds 0.0\nkeelfs_far_client_delay_seconds 0.0"), []);
        let of_node = found("keelfs_far_node_delay_seconds 0.08").remove(0);
        assert!(of_node.found.contains("80 ms longer for node 3"), "{of_node:?}");
        assert!(of_node.change.unwrap().contains("consistency=local"));
        let of_client = found("keelfs_far_client_delay_seconds 0.04\nkeelfs_far_client_session 12").remove(0);
        assert!(of_client.found.contains("40 ms longer for mount /srv on web"), "{of_client:?}");
    }
}
