//! What needs attention, and what to do about it. `docs/recovery.md` says more about each case.
//!
//! A problem that can wait, and leaves every voter [ready](super::readiness), is a notice: with notices alone the
//! cluster is healthy.

use super::clocks::of_clocks;
use super::incidents;
use super::problem::{Problem, Severity};
use super::readiness::Readiness;
use super::report::{NodeReport, leader, tree_snapshots};
use super::setup::{format, setup};
use crate::raft::{Roster, RosterEntry, ScrubStatus, TargetRole};
use crate::text::size;
use std::collections::{BTreeMap, BTreeSet};
use std::time::SystemTime;

/// A node with less space than this will soon be full.
const LOW_BYTES: u64 = 1 << 30;
/// With less than this, writes may already be refused, because those in flight count too.
const REFUSING_BYTES: u64 = 64 << 20;

/// All problems, the worst ones first.
pub fn problems(reports: &[NodeReport], roster: &Roster) -> Vec<Problem> {
    let mut problems: Vec<Problem> = of_cluster(reports, roster).into_iter().collect();
    problems.extend(reports.iter().flat_map(damage));
    problems.extend(of_nodes(reports, roster));
    problems.extend(full(reports, roster));
    problems.extend(of_snapshots(reports));
    problems.extend(of_backups(reports));
    problems.extend(of_losses(reports));
    problems.extend(of_clocks(reports));
    problems.extend(too_few(roster));
    problems.extend(setup(reports));
    problems.extend(mixed_versions(reports));
    problems.sort_by_key(|problem| problem.severity);
    problems
}

pub fn is_healthy(problems: &[Problem]) -> bool {
    problems.iter().all(|problem| problem.severity == Severity::Notice)
}

/// Damage that the node itself has found.
pub fn damage(report: &NodeReport) -> Vec<Problem> {
    let warning = |what, advice: &str| Problem {
        severity: Severity::Warning,
        node: Some(report.id),
        what,
        advice: advice.into(),
    };
    let compared = report.compared.iter().filter(|compared| !compared.differ.is_empty());
    let differ = compared.map(|compared| {
        let what = format!("its state after entry {} differs from that of {:?}", compared.index, compared.differ);
        warning(what, "compare all nodes with `keelfs check`")
    });
    let scrub = report.scrub.iter().filter(|scrub| scrub.damaged > scrub.mended);
    let damaged = scrub.map(|scrub| {
        let left = scrub.damaged - scrub.mended;
        let what = format!("damaged records that are not repaired: {left}{}", in_files([scrub]));
        warning(what, "run `keelfs check --repair`, which repairs them, or says which files to restore")
    });
    differ.chain(damaged).collect()
}

/// `, in /a, /b`: the files with damage that is not repaired. Empty if the scrubs name none.
pub fn in_files<'a>(scrubs: impl IntoIterator<Item = &'a ScrubStatus>) -> String {
    let scrubs = Vec::from_iter(scrubs);
    let findings = scrubs.iter().flat_map(|scrub| &scrub.findings).filter(|finding| !finding.mended);
    // A scrub looks for the files of its first findings only.
    let unrepaired: u64 = scrubs.iter().map(|scrub| scrub.damaged.saturating_sub(scrub.mended)).sum();
    let more = if unrepaired > findings.clone().count() as u64 { " and perhaps in further files" } else { "" };
    let files: BTreeSet<&str> = findings.flat_map(|finding| &finding.files).map(String::as_str).collect();
    if files.is_empty() { String::new() } else { format!(", in {}{more}", Vec::from_iter(files).join(", ")) }
}

pub fn of_snapshots(reports: &[NodeReport]) -> Vec<Problem> {
    let Some(snapshots) = tree_snapshots(reports) else { return Vec::new() };
    let data_nodes = reports.iter().filter(|report| report.witness.is_none());
    let is_short = data_nodes.filter_map(|report| report.free_bytes).any(|free| free < REFUSING_BYTES);
    let kept_space = snapshots.kept_space().filter(|_| is_short);
    [snapshots.failure(), kept_space, snapshots.early_deletion(SystemTime::now())].into_iter().flatten().collect()
}

/// According to the node with the newest state, among those that tell.
pub fn of_backups(reports: &[NodeReport]) -> Vec<Problem> {
    let known = reports.iter().filter_map(|report| Some((report.applied, report.backups.as_ref()?)));
    known.max_by_key(|(applied, _)| *applied).map_or_else(Vec::new, |(_, backups)| backups.problems())
}

/// The losses, and the programs that they have hit, according to the node with the newest state.
pub fn of_losses(reports: &[NodeReport]) -> Vec<Problem> {
    let Some(newest) = reports.iter().max_by_key(|report| report.applied) else { return Vec::new() };
    let now = SystemTime::now();
    let losses = newest.losses.iter().filter_map(|loss| loss.problem(now));
    losses.chain(incidents::problems(&newest.incidents, now)).collect()
}

/// How many more nodes may fail. `None`: no leader responds.
pub fn may_fail(reports: &[NodeReport], roster: &Roster) -> Option<usize> {
    leader(reports).and(roster.failure_tolerance())?;
    Some(Readiness::of(reports, roster).may_fail())
}

/// How many bytes can be stored: a change needs space on a majority.
pub fn free_bytes(reports: &[NodeReport], roster: &Roster) -> Option<u64> {
    let mut free: Vec<u64> = voters(reports, roster).filter_map(|report| report.free_bytes).collect();
    free.sort_unstable_by(|a, b| b.cmp(a));
    free.get(majority(roster) - 1).copied()
}

/// How safe the cluster is, and how much can still be stored.
pub fn summary(reports: &[NodeReport], roster: &Roster) -> String {
    let healthy = is_healthy(&problems(reports, roster));
    let mut parts = vec![if healthy { "healthy".to_string() } else { "needs attention".to_string() }];
    parts.extend(may_fail(reports, roster).map(|may_fail| match may_fail {
        0 if !Readiness::of(reports, roster).has_majority() => "no majority can store new data".into(),
        0 => "the next failure of a node stops the cluster".into(),
        1 => "1 more node may fail".into(),
        more => format!("{more} more nodes may fail"),
    }));
    parts.extend(free_bytes(reports, roster).map(|bytes| format!("{} free", size(bytes))));
    parts.extend(format(reports).map(|format| format!("format {format}")));
    parts.extend(tree_snapshots(reports).and_then(|snapshots| snapshots.summary()));
    parts.extend(stored(reports));
    parts.join("; ")
}

/// What the files take on the leader.
fn stored(reports: &[NodeReport]) -> Option<String> {
    let node = reports.iter().find(|report| Some(report.id) == leader(reports) && report.witness.is_none())?;
    let extents = match node.extents? {
        0 => return None,
        1 => "1 extent".into(),
        more => format!("{more} extents"),
    };
    Some(format!("{} stored for {} of files in {extents}", size(node.log_bytes?), size(node.file_bytes?)))
}

fn voters<'a>(reports: &'a [NodeReport], roster: &'a Roster) -> impl Iterator<Item = &'a NodeReport> {
    reports.iter().filter(|report| roster.nodes.get(&report.id).is_some_and(|entry| entry.voter))
}

fn voter_count(roster: &Roster) -> usize {
    roster.nodes.values().filter(|entry| entry.voter).count()
}

fn majority(roster: &Roster) -> usize {
    voter_count(roster) / 2 + 1
}

/// Why nothing can be read or changed now.
fn of_cluster(reports: &[NodeReport], roster: &Roster) -> Option<Problem> {
    let critical = |what: String, advice: &str| {
        Some(Problem { severity: Severity::Critical, node: None, what, advice: advice.into() })
    };
    let up = voters(reports, roster).filter(|node| node.responds()).count();
    let (all, majority) = (voter_count(roster), majority(roster));
    if up < majority {
        return critical(
            format!("only {up} of {all} nodes respond, and {majority} are needed to read and change files"),
            "start the other nodes, or repair the network; if a majority is lost for good, see `keelfs recover --help`",
        );
    }
    let is_reached = |report: &&NodeReport| report.responds() && roster.nodes[&report.id].answers == Some(true);
    if leader(reports).is_none() || voters(reports, roster).filter(is_reached).count() < majority {
        return critical(
            "no leader reaches a majority of the nodes, so reads and changes wait".into(),
            "an election takes about two seconds; if this lasts, check the network between the nodes",
        );
    }
    None
}

/// Nodes that are down, cut off, full or behind, or lack their mount.
pub fn of_nodes(reports: &[NodeReport], roster: &Roster) -> Vec<Problem> {
    reports.iter().flat_map(|report| [of_node(report, reports, roster), of_mount(report)]).flatten().collect()
}

fn of_mount(report: &NodeReport) -> Option<Problem> {
    let what = format!("its mount at {} is down: {}", report.mount.as_ref()?.display(), report.mount_failure.as_ref()?);
    let advice = "to mount again, restart the node, as with `systemctl restart keelfs`. If it needs no mount, first \
                  remove its setting `mount`, or --mount"
        .into();
    Some(Problem { severity: Severity::Warning, node: Some(report.id), what, advice })
}

fn of_node(report: &NodeReport, reports: &[NodeReport], roster: &Roster) -> Option<Problem> {
    let problem =
        |severity, what: String, advice: String| Some(Problem { severity, node: Some(report.id), what, advice });
    if let Some(why) = &report.error {
        let is_successor = |entry: &RosterEntry| !entry.voter && entry.member.becomes == TargetRole::Instead(report.id);
        if let Some((new, _)) = roster.nodes.iter().find(|(_, entry)| is_successor(entry)) {
            return problem(Severity::Warning, why.clone(), format!("node {new} replaces it, once that has caught up"));
        }
        // Nodes on loopback share one machine, so no machine is lost.
        if report.host.starts_with("127.0.0.1:") {
            let advice = format!("start it again, in a trial cluster with `keelfs cluster restart {}`", report.id);
            return problem(Severity::Warning, why.clone(), advice);
        }
        // While a node is replaced, its successor has the same name.
        let namesakes = roster.nodes.values().filter(|entry| entry.member.address == report.host).count();
        let name = report.name().filter(|_| namesakes == 1).unwrap_or(report.id.to_string());
        let mut advice =
            "`keelfs doctor` on its machine says what to do; if the machine is lost, replace it (docs/membership.md)"
                .to_string();
        // Such a node cannot be removed alone.
        let is_missed = reports.iter().flat_map(|other| &other.witness).any(|it| it.kept_for.contains(&report.id));
        if !is_missed && Readiness::of(reports, roster).has_majority() {
            advice += &format!(", or run `keelfs member remove {name}`");
        }
        return problem(Severity::Warning, why.clone(), advice);
    }
    if roster.nodes.get(&report.id).is_some_and(|entry| entry.voter && entry.answers == Some(false)) {
        let advice = "if this lasts, check its disk, and run `keelfs doctor` on the machine of the leader".into();
        return problem(Severity::Warning, "it runs, but the leader does not reach it".into(), advice);
    }
    if let Some(problem) = of_witness(report) {
        return Some(problem);
    }
    // Deleted files free nothing on a witness.
    let advice =
        if report.witness.is_some() { "free space on its disk" } else { "delete files, or free space on its disk" }
            .into();
    if report.storage_full == Some(true) {
        return problem(Severity::Warning, "its disk is full, so it stores no new data".into(), advice);
    }
    if report.is_behind() {
        // Administrators wait for "healthy" before they stop the next node.
        let is_voter = roster.nodes.get(&report.id).is_some_and(|entry| entry.voter);
        let severity = if is_voter { Severity::Warning } else { Severity::Notice };
        let what = report.progress().unwrap_or("it is behind the leader".into());
        let advice = "wait until it has caught up. If it makes no progress, run `keelfs doctor` on its machine, and \
                      `keelfs check --repair`";
        return problem(severity, what, advice.into());
    }
    let free = report.free_bytes.filter(|free| *free < LOW_BYTES)?;
    problem(Severity::Notice, format!("it has only {} free", size(free)), advice)
}

/// A witness that keeps data for an absent node. This becomes a warning at half of its space.
fn of_witness(report: &NodeReport) -> Option<Problem> {
    let (witness, free) = (report.witness.as_ref()?, report.free_bytes?);
    let (burden, absent) = (witness.burden()?, witness.kept_for.first()?);
    let problem = |severity, what, advice| Some(Problem { severity, node: Some(report.id), what, advice });
    if free >= LOW_BYTES.max(witness.kept_bytes?) {
        let advice = format!("that space is freed when node {absent} has caught up");
        return problem(Severity::Notice, format!("this witness {burden}, and has {} free", size(free)), advice);
    }
    let space =
        if report.storage_full == Some(true) { "is full".into() } else { format!("has only {} free", size(free)) };
    let advice = format!(
        "files cannot grow while it is full, and deleting old files does not help. Let node {absent} catch up, or replace \
         it, or enlarge this disk. To continue with fewer copies, run `keelfs member remove {absent} {}` (docs/witness.md)",
        report.id
    );
    problem(Severity::Warning, format!("this witness {burden}, and {space}"), advice)
}

/// The disks of a majority are full. A full witness has its own warning.
fn full(reports: &[NodeReport], roster: &Roster) -> Option<Problem> {
    let with_space = voters(reports, roster).filter(|report| report.storage_full == Some(false)).count();
    let data_nodes = voters(reports, roster).filter(|report| report.witness.is_none());
    let full = data_nodes.filter(|report| report.storage_full == Some(true)).count();
    (full > 0 && with_space < majority(roster)).then(|| Problem {
        severity: Severity::Warning,
        node: None,
        what: "too many disks are full, so files cannot grow".into(),
        advice: "delete files, or free space on the disks. If deletions wait too, start the nodes that are down".into(),
    })
}

/// All nodes may run, and still none may fail.
fn too_few(roster: &Roster) -> Option<Problem> {
    let what = match voter_count(roster) {
        1 => "there is only one copy of the files",
        2 => "with two nodes, none may fail",
        _ => return None,
    };
    let advice = "add machines as `keelfs setup --help` shows: with three nodes, one may fail".into();
    Some(Problem { severity: Severity::Notice, node: None, what: what.into(), advice })
}

fn mixed_versions(reports: &[NodeReport]) -> Option<Problem> {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for report in reports {
        let nodes = report.version.as_deref().map(|version| versions.entry(version).or_default());
        nodes.into_iter().for_each(|nodes| nodes.push(report.id.to_string()));
    }
    let list = versions.iter().map(|(version, nodes)| {
        let nodes: Vec<&str> = nodes.iter().map(String::as_str).collect();
        format!("{version} on node {}", nodes.join(", "))
    });
    (versions.len() > 1).then(|| Problem {
        severity: Severity::Notice,
        node: None,
        what: format!("the nodes run different versions: {}", list.collect::<Vec<_>>().join("; ")),
        advice: "finish the upgrade, one node at a time".into(),
    })
}
