//! Lists the problems of a cluster, and makes the one-line summary of `keelfs status`. `docs/monitoring.md` names each
//! problem, and its alert for Prometheus.

use super::clocks::of_clocks;
use super::formats::format;
use super::incidents;
use super::nodes::{damage, of_nodes};
use super::problem::{ClusterHealth, Problem};
use super::readiness::Readiness;
use super::report::{NodeReport, leader, newest};
use super::setup::setup;
use keelfs_base::limits::SESSIONS_MAX;
use keelfs_base::text::size;
use keelfs_net::Release;
use keelfs_raft::Roster;
use std::collections::BTreeMap;
use std::time::SystemTime;

/// Quotas and the table of sessions need attention if a larger share is used.
const USED_SHARE_MAX: f64 = 0.9;
/// With less free space than this, a node may already refuse writes, because the writes in flight need space too.
const REFUSING_BYTES: u64 = 64 << 20;

/// All problems, the worst ones first.
pub fn problems(reports: &[NodeReport], roster: &Roster) -> Vec<Problem> {
    let mut problems: Vec<Problem> = of_cluster(reports, roster).into_iter().collect();
    problems.extend(reports.iter().flat_map(damage));
    // A node that is too old looks cut off, so the cause comes first.
    problems.extend(mixed_versions(reports));
    problems.extend(of_nodes(reports, roster));
    problems.extend(of_links(reports, roster));
    problems.extend(of_full_disks(reports, roster));
    problems.extend(of_sessions(reports));
    problems.extend(of_quotas(reports));
    problems.extend(of_snapshots(reports));
    problems.extend(of_backups(reports));
    problems.extend(of_losses(reports));
    problems.extend(of_clocks(reports));
    problems.extend(no_spare(reports, roster));
    problems.extend(setup(reports));
    problems.sort_by_key(|problem| problem.severity);
    problems
}

/// Only links between ready voters count. Any other voter has a warning of its own.
fn of_links(reports: &[NodeReport], roster: &Roster) -> Vec<Problem> {
    Readiness::of(reports, roster).down_links().filter_map(|link| link.problem(reports)).collect()
}

fn of_sessions(reports: &[NodeReport]) -> Option<Problem> {
    let sessions = *newest(reports, |report| &report.sessions)?;
    let what = format!("{sessions} of {SESSIONS_MAX} sessions are used, and a new client needs one to write");
    let advice = "end the programs that open so many: `keelfs sessions` lists them";
    (sessions as f64 > USED_SHARE_MAX * SESSIONS_MAX as f64).then(|| Problem::warning("sessions-run-out", what, advice))
}

fn of_quotas(reports: &[NodeReport]) -> Option<Problem> {
    let permille = *newest(reports, |report| &report.fullest_quota_permille)?;
    let what = format!("a directory uses {} % of its quota", permille / 10);
    let advice = "`keelfs quota` shows the directory. Delete files there, or raise the quota";
    (permille as f64 > USED_SHARE_MAX * 1e3).then(|| Problem::warning("quota-fills-up", what, advice))
}

pub fn of_snapshots(reports: &[NodeReport]) -> Vec<Problem> {
    let Some(snapshots) = newest(reports, |report| &report.tree_snapshots) else { return Vec::new() };
    // Deleting snapshots would help neither a witness nor a node that cannot use its data directory.
    let data_nodes = reports.iter().filter(|report| report.witness.is_none() && !report.has_storage_fault());
    let is_space_short = data_nodes.filter_map(|report| report.free_bytes).any(|free| free < REFUSING_BYTES);
    let kept_space = snapshots.kept_space().filter(|_| is_space_short);
    [snapshots.failure(), kept_space].into_iter().flatten().collect()
}

pub fn of_backups(reports: &[NodeReport]) -> Vec<Problem> {
    newest(reports, |report| &report.backups).map_or_else(Vec::new, |backups| backups.problems())
}

pub fn of_losses(reports: &[NodeReport]) -> Vec<Problem> {
    let Some(newest) = reports.iter().max_by_key(|report| report.applied) else { return Vec::new() };
    let now = SystemTime::now();
    let losses = newest.losses.iter().filter_map(|loss| loss.problem(now));
    losses.chain(incidents::problems(&newest.incidents, now)).collect()
}

/// How many more nodes may fail. `None`: no leader responds, or `roster` is not the leader's.
pub fn may_fail(reports: &[NodeReport], roster: &Roster) -> Option<usize> {
    let is_leaders_roster = roster.failure_tolerance().is_some();
    if leader(reports).is_none() || !is_leaders_roster {
        return None;
    }
    // The roster's own number may be too high: unlike `Readiness`, it counts voters that are full or behind.
    Some(Readiness::of(reports, roster).may_fail())
}

/// How many bytes can be stored. A change needs space on a majority, so with three voters this is the second largest
/// free space. `None`: fewer than a majority have reported their space.
pub fn free_bytes(reports: &[NodeReport], roster: &Roster) -> Option<u64> {
    let mut free: Vec<u64> = voters(reports, roster).filter_map(|report| report.free_bytes).collect();
    free.sort_unstable_by(|a, b| b.cmp(a));
    free.get(majority(roster) - 1).copied()
}

pub fn summary(reports: &[NodeReport], roster: &Roster) -> String {
    let verdict = ClusterHealth::of(&problems(reports, roster)).verdict();
    let parts = [
        Some(verdict.to_string()),
        tolerance(reports, roster),
        free_bytes(reports, roster).map(|bytes| format!("{} free", size(bytes))),
        format(reports).map(|format| format!("format {format}")),
        newest(reports, |report| &report.tree_snapshots).and_then(|snapshots| snapshots.summary()),
        stored(reports),
        newest(reports, |report| &report.backups).map(|backups| backups.summary()),
    ];
    let known_parts: Vec<String> = parts.into_iter().flatten().collect();
    known_parts.join("; ")
}

fn tolerance(reports: &[NodeReport], roster: &Roster) -> Option<String> {
    Some(match may_fail(reports, roster)? {
        0 if !Readiness::of(reports, roster).has_majority() => "no majority can store new data".into(),
        0 => "the next failure of a node stops the cluster".into(),
        1 => "1 more node may fail".into(),
        more => format!("{more} more nodes may fail"),
    })
}

/// How much disk space the files take on the leader, in words. `None` also if the leader is a witness.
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
    let up = voters(reports, roster).filter(|node| node.responds()).count();
    let all = voter_count(roster);
    let majority = majority(roster);
    if up < majority {
        return Some(Problem::critical(
            "no-majority",
            format!("only {up} of {all} nodes respond, and {majority} are needed to read and change files"),
            "start the other nodes, or repair the network; if a majority is lost for good, see `keelfs recover --help`",
        ));
    }
    // A majority must also respond to the leader, and not only to this client.
    let is_reached = |report: &&NodeReport| report.responds() && roster.nodes[&report.id].answers == Some(true);
    let is_led = leader(reports).is_some() && voters(reports, roster).filter(is_reached).count() >= majority;
    (!is_led).then(leaderless)
}

pub fn leaderless() -> Problem {
    let what = "no leader reaches a majority of the nodes, so reads and changes wait";
    let advice = "an election takes about two seconds; if this lasts, check the network between the nodes";
    Problem::critical("no-majority", what, advice)
}

/// The advice to delete files is given only if it helps a full voter. It helps neither a witness nor a node with a
/// storage fault, and these have warnings of their own.
fn of_full_disks(reports: &[NodeReport], roster: &Roster) -> Option<Problem> {
    let with_space = voters(reports, roster).filter(|report| report.storage_full == Some(false)).count();
    let data_nodes = voters(reports, roster).filter(|report| report.witness.is_none() && !report.has_storage_fault());
    let full = data_nodes.filter(|report| report.storage_full == Some(true)).count();
    let what = "too many disks are full, so files cannot grow";
    let advice = "delete files, or free space on the disks. If deletions wait too, start the nodes that are down";
    (full > 0 && with_space < majority(roster)).then(|| Problem::warning("cluster-full", what, advice))
}

/// This is only a notice: either the cluster is that small on purpose, or each voter that is missing has a warning of
/// its own.
fn no_spare(reports: &[NodeReport], roster: &Roster) -> Option<Problem> {
    let add = "add machines as `keelfs setup --help` shows: with three nodes, one may fail";
    let (what, advice) = match voter_count(roster) {
        1 => ("there is only one copy of the files", add),
        2 => ("with two nodes, none may fail", add),
        _ if may_fail(reports, roster)? == 0 => ("no node is spare", "stop no further node until the others are ready"),
        _ => return None,
    };
    Some(Problem::notice("no-spare", what, advice))
}

fn mixed_versions(reports: &[NodeReport]) -> Option<Problem> {
    let mut versions: BTreeMap<&str, Vec<String>> = BTreeMap::new();
    for report in reports {
        if let Some(version) = &report.version {
            versions.entry(version).or_default().push(report.id.to_string());
        }
    }
    if versions.len() <= 1 {
        return None;
    }
    let too_old = |report: &NodeReport| Release::parse(report.version.as_deref()?)?.check_peer(report.id).err();
    if let Some(why) = reports.iter().find_map(too_old) {
        return Some(Problem::warning("mixed-versions", why, "see docs/upgrades.md"));
    }
    let list = versions.iter().map(|(version, nodes)| format!("{version} on node {}", nodes.join(", ")));
    let what = format!("the nodes run different versions: {}", list.collect::<Vec<_>>().join("; "));
    Some(Problem::notice("mixed-versions", what, "finish the upgrade (docs/upgrades.md)"))
}
