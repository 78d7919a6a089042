//! `keelfs check`: whether all replicas have the same state, and whether it is valid.
//!
//! While the cluster is in use, its replicas are never all at the same index. So each replica reports the hash that its
//! state had at one index: the highest that any of them had applied when the check began.

use crate::console::Progress;
use crate::error::{Exit, ExitError, ExitResult};
use crate::remote::Remote;
use keelfs_base::text::size;
use keelfs_client::TreePath;
use keelfs_fs::LogIndex;
use keelfs_monitor::health::{NodeReport, in_files};
use keelfs_net::NodeId;
use keelfs_raft::{Finding, Roster, ScrubStatus};
use serde::Serialize;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(100);
/// How long a node may take to report its status while it reads its disk.
const STATUS_TIMEOUT: Duration = Duration::from_secs(20);

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct NodeResult {
    id: NodeId,
    address: SocketAddr,
    /// The address as the members know it. Unlike `address`, it has the machine's name if the node has joined with one.
    host: String,
    /// In hexadecimal.
    state_hash: Option<String>,
    /// Why the node could not be compared or checked.
    error: Option<String>,
    /// The first broken invariant.
    broken: Option<String>,
    /// The result of the scrub, if one was requested, or if the node knows of damage that is not repaired.
    scrub: Option<ScrubStatus>,
    /// A file of the data directory that the node would lack at its next start. A scrub does not notice that while the
    /// node still has the file open.
    data_missing: Option<String>,
    /// The node did not respond when the check began. A node that fails later has only an `error`.
    #[serde(skip)]
    is_down: bool,
    #[serde(skip)]
    is_witness: bool,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct CheckReport {
    index: u64,
    agree: bool,
    nodes: Vec<NodeResult>,
}

pub async fn run(remote: &Remote, scrub: bool, repair: bool) -> ExitResult<CheckReport> {
    // A certificate that is scoped to a directory sees that directory as its root.
    if remote.whole_path(&TreePath::root()) != "/" {
        return Err(ExitError::failed(
            "cannot compare the replicas: this certificate is scoped to a directory; use another one",
        ));
    }
    let roster = remote.roster().await?;
    let reports = remote.reports(&roster).await;
    let highest_applied = reports.iter().filter_map(|report| report.applied).max();
    let index = highest_applied
        .ok_or_else(|| ExitError::new(Exit::Unavailable, "cannot compare the replicas: no node responds"))?;

    let mut comparison = compare(remote, &reports, index).await;
    if scrub || repair {
        scrub_all(remote, &mut comparison.nodes, repair).await;
        // `data_missing` dates from before the scrubs, and a repair may have brought the file back since.
        if repair && comparison.nodes.iter().any(|node| node.data_missing.is_some()) {
            refresh_missing_files(remote, &roster, &mut comparison.nodes).await;
        }
        comparison.agree = all_agree(&comparison.nodes);
    }
    Ok(comparison)
}

async fn compare(remote: &Remote, reports: &[NodeReport], index: u64) -> CheckReport {
    let mut progress = Progress::new();
    progress.show(&format!("waiting until all replicas have applied index {index} …"));
    let nodes = reports.iter().map(|report| check_node(remote, report, index));
    let nodes = futures_util::future::join_all(nodes).await;
    CheckReport { index, agree: all_agree(&nodes), nodes }
}

async fn check_node(remote: &Remote, report: &NodeReport, index: u64) -> NodeResult {
    let mut result = NodeResult {
        id: report.id,
        address: report.address,
        host: report.host.clone(),
        state_hash: None,
        error: report.error.clone(),
        broken: None,
        // Nodes also scrub by themselves. Such a scrub is shown only if it has left damage unrepaired.
        scrub: report.scrub.clone().filter(|scrub| scrub.damaged > scrub.mended),
        data_missing: report.data_missing.clone(),
        is_down: !report.responds(),
        is_witness: report.witness.is_some(),
    };
    if result.error.is_none() {
        match hash_at(remote, report, index).await {
            Ok(hash) => result.state_hash = Some(hash),
            Err(why) => result.error = Some(why),
        }
    }
    if result.error.is_none() {
        match remote.check_of(report.address, remote.deadline()).await {
            Ok(broken) => result.broken = broken,
            Err(why) => result.error = Some(why),
        }
    }
    result
}

/// Waits until all scrubs have finished, without a time limit.
async fn scrub_all(remote: &Remote, nodes: &mut [NodeResult], repair: bool) {
    let mut progress = Progress::new();
    let mut unfinished = Vec::new();
    for node in nodes.iter_mut().filter(|node| node.error.is_none()) {
        match request_scrub(remote, node.address, repair).await {
            Ok(request) => unfinished.push((node, request)),
            Err(why) => node.error = Some(format!("its data was not read: {why}")),
        }
    }

    while !unfinished.is_empty() {
        let mut still_reading = Vec::new();
        let mut bytes = 0;
        for (node, request) in unfinished {
            let status = remote.status_of(node.address, Instant::now() + STATUS_TIMEOUT).await;
            match request.progress(status.map(|status| (status.run, status.replica.scrub))) {
                Ok(scrub) if request.is_done(&scrub) => node.scrub = Some(scrub),
                Ok(scrub) => {
                    bytes += scrub.bytes;
                    still_reading.push((node, request));
                }
                Err(why) => node.error = Some(why),
            }
        }
        unfinished = still_reading;
        progress.show(&format!("nodes that are reading: {}; {} so far …", unfinished.len(), size(bytes)));
        if !unfinished.is_empty() {
            tokio::time::sleep(POLL_INTERVAL).await;
        }
    }
}

/// If the missing file was the Raft snapshot, a repair has rebuilt it.
async fn refresh_missing_files(remote: &Remote, roster: &Roster, nodes: &mut [NodeResult]) {
    let reports = remote.reports(roster).await;
    for node in nodes {
        // A report without the node's metrics cannot tell whether a file is missing.
        let answered = reports.iter().find(|report| report.id == node.id && report.responds() && !report.lacks_metrics);
        if let Some(report) = answered {
            node.data_missing.clone_from(&report.data_missing);
        }
    }
}

struct ScrubRequest {
    /// The node's run. A restart loses the scrub.
    run: u64,
    /// A node begins to count again in each run.
    number: u64,
}

async fn request_scrub(remote: &Remote, address: SocketAddr, repair: bool) -> Result<ScrubRequest, String> {
    // Read the run first. Otherwise a restart between the two requests would go unnoticed, and this process would wait
    // for a scrub that the new run was never asked for.
    let run = remote.status_of(address, Instant::now() + STATUS_TIMEOUT).await?.run;
    let number = remote.scrub(address, repair).await?;
    Ok(ScrubRequest { run, number })
}

impl ScrubRequest {
    fn progress(&self, latest: Result<(u64, ScrubStatus), String>) -> Result<ScrubStatus, String> {
        match latest {
            Ok((run, scrub)) if run == self.run => Ok(scrub),
            Ok(_) => Err("it was restarted while its data was read".into()),
            Err(why) => Err(format!("it stopped responding while its data was read: {why}")),
        }
    }

    fn is_done(&self, scrub: &ScrubStatus) -> bool {
        scrub.demand_done >= self.number
    }
}

async fn hash_at(remote: &Remote, report: &NodeReport, index: u64) -> Result<String, String> {
    if report.applied == Some(index) {
        return report.state_hash.clone().ok_or_else(|| "it reported no hash".into());
    }
    let deadline = remote.deadline();
    loop {
        let hash = remote.hash_at(report.address, LogIndex(index), deadline).await;
        let is_late = Instant::now() + POLL_INTERVAL >= deadline;
        match hash {
            Ok(Some(hash)) => return Ok(hash),
            // This arm also takes a request that has failed at the deadline. The client words any timeout as a lack of
            // a majority, but only this one node was asked.
            _ if is_late => return Err(format!("it has not reported index {index} in time")),
            Ok(None) => tokio::time::sleep(POLL_INTERVAL).await,
            Err(why) => return Err(why),
        }
    }
}

fn all_agree(nodes: &[NodeResult]) -> bool {
    let is_valid = |node: &NodeResult| node.state_hash.is_some() && node.error.is_none() && node.broken.is_none();
    let has_all_data = |node: &NodeResult| unrepaired(node) == 0 && node.data_missing.is_none();
    let are_hashes_equal = nodes.windows(2).all(|pair| pair[0].state_hash == pair[1].state_hash);
    are_hashes_equal && nodes.iter().all(|node| is_valid(node) && has_all_data(node))
}

fn unrepaired(node: &NodeResult) -> u64 {
    node.scrub.as_ref().map_or(0, |scrub| scrub.damaged - scrub.mended)
}

pub fn summary(comparison: &CheckReport) -> String {
    let mut lines: Vec<_> = comparison.nodes.iter().flat_map(lines_of).collect();
    if comparison.agree {
        let count = comparison.nodes.len();
        let index = comparison.index;
        let hash = comparison.nodes.iter().find_map(|node| node.state_hash.as_deref()).unwrap_or_default();
        lines.push(format!("all {count} replicas agree at index {index} (hash {hash})"));
    }
    lines.join("\n")
}

fn lines_of(node: &NodeResult) -> Vec<String> {
    let mut lines = vec![verdict_line(node)];
    if let Some(scrub) = &node.scrub {
        let ScrubStatus { records, damaged, mended, .. } = scrub;
        let bytes = size(scrub.bytes);
        lines.push(format!("  read {records} records, {bytes}: {damaged} damaged, {mended} of them repaired"));
        lines.extend(scrub.findings.iter().map(finding_line));
        let more = damaged.saturating_sub(scrub.findings.len() as u64);
        if more > 0 {
            lines.push(format!("  … and {more} more, in the log of the node"));
        }
    }
    lines
}

fn finding_line(finding: &Finding) -> String {
    let files = match finding.files.as_slice() {
        [] => String::new(),
        files => format!(", bytes of {}", files.join(", ")),
    };
    format!("  {}: {}{files}", if finding.mended { "repaired" } else { "damaged" }, finding.what)
}

fn verdict_line(node: &NodeResult) -> String {
    let hash = node.state_hash.as_deref().unwrap_or("-");
    let problem = node.broken.as_ref().or(node.error.as_ref()).or(node.data_missing.as_ref());
    let verdict = if unrepaired(node) > 0 { "damaged" } else { "ok" };
    format!("node {}  {}  {hash}  {}", node.id, node.host, problem.map_or(verdict, String::as_str))
}

pub fn conclusion(comparison: &CheckReport, tried_repair: bool) -> ExitResult {
    let exit = if comparison.nodes.iter().any(|node| unrepaired(node) > 0) { Exit::Damaged } else { Exit::Failed };
    if comparison.agree { Ok(()) } else { Err(ExitError::new(exit, problems(comparison, tried_repair))) }
}

/// Advises to restore or delete files only when no node is left that could have an intact copy. Witnesses do not keep
/// the contents of files.
fn cure_of_damage(nodes: &[NodeResult], tried_repair: bool) -> &'static str {
    let data_nodes = || nodes.iter().filter(|node| !node.is_witness);
    if !tried_repair {
        "Run `keelfs check --repair`"
    } else if data_nodes().any(|node| node.scrub.is_some() && unrepaired(node) == 0) {
        "Another node is intact, so repeat this command. If the damage stays, free space on the damaged node's disk, or \
         replace the damaged node (docs/membership.md)"
    } else if data_nodes().any(|node| node.is_down) {
        "A node that is down may have an intact copy: start it, and repeat this command. If that node is lost, take the \
         files that are damaged on all other data nodes: restore them from a backup, or delete them, and repeat this command"
    } else if data_nodes().any(|node| node.error.is_some()) {
        "A node that has not read its data may have an intact copy: repeat this command. If that node is new, it may be \
         waiting for this very data: remove it with `keelfs member remove`, and repeat this command"
    } else {
        "No node has sent an intact copy. Take the files that are damaged on all data nodes: restore them from a backup, \
         or delete them, and repeat this command. If other damage stays, see `keelfs status`"
    }
}

/// A new node copies the state of the remaining nodes, so a replacement helps only if one of them is intact.
fn cure_of_broken_state(nodes: &[NodeResult]) -> &'static str {
    if nodes.iter().any(|node| node.error.is_none() && node.broken.is_none()) {
        "A backup may copy its fault. So if a majority is left, stop it first. Then make a backup, replace it with \
         `keelfs setup --rejoin`, which keeps its data, and report this defect"
    } else {
        "No node is known to be intact, so replace none. Keep your earlier backups, make a new one, and report this defect"
    }
}

fn problems(comparison: &CheckReport, tried_repair: bool) -> String {
    let list = |ids: Vec<NodeId>| ids.iter().map(|id| id.to_string()).collect::<Vec<_>>().join(", ");
    let nodes_with = |has_problem: fn(&NodeResult) -> bool| -> Vec<NodeId> {
        comparison.nodes.iter().filter(|node| has_problem(node)).map(|node| node.id).collect()
    };
    let damaged = nodes_with(|node| unrepaired(node) > 0);
    let incomplete = nodes_with(|node| node.data_missing.is_some());
    let broken = nodes_with(|node| node.broken.is_some());
    let down = nodes_with(|node| node.is_down);
    let running_with_error = nodes_with(|node| node.error.is_some() && !node.is_down);

    let mut parts = Vec::new();
    if !damaged.is_empty() {
        let files = in_files(comparison.nodes.iter().flat_map(|node| &node.scrub));
        let cure = cure_of_damage(&comparison.nodes, tried_repair);
        parts.push(format!("with damaged data: node {}{files}. {cure}", list(damaged)));
        if files.contains("/.snapshots/") {
            parts.push(
                "a file in a snapshot is deleted only with that whole snapshot, by `keelfs snapshot delete`".into(),
            );
        }
    }
    if !incomplete.is_empty() {
        parts.push(format!("with missing files: node {}. Stop no node, and see `keelfs status`", list(incomplete)));
    }
    match diverging(&comparison.nodes) {
        Some(diverging) if diverging.is_empty() => {}
        Some(diverging) => {
            let advice = "Stop it, and replace it with `keelfs setup --rejoin`, which keeps its data for an analysis";
            parts.push(format!("diverging: node {}. {advice}", list(diverging)));
        }
        None => parts.push(
            "the states differ, and no state is sure to be the most frequent. Replace no node before all are compared"
                .into(),
        ),
    }
    if !broken.is_empty() {
        let advice = cure_of_broken_state(&comparison.nodes);
        parts.push(format!("with a broken invariant: node {}. {advice}", list(broken)));
    }
    if !down.is_empty() {
        parts.push(format!("not compared: node {}, which is down. Start it, or if it is lost, replace it", list(down)));
    }
    if !running_with_error.is_empty() {
        let advice = "If `keelfs status` shows no fault, give it more time with --timeout";
        parts.push(format!("not compared: node {}, which runs. {advice}", list(running_with_error)));
    }
    format!("the replicas are not all valid and equal at index {}; {}", comparison.index, parts.join("; "))
}

/// The nodes whose hash differs from the most frequent one. Nodes with a broken invariant are left out, so that they
/// cannot outvote an intact node.
///
/// `None`: it is uncertain which hash is the most frequent. For example, two nodes report hash A, one reports B, and
/// two are down. The two that are down could both have B, so no node is blamed.
fn diverging(nodes: &[NodeResult]) -> Option<Vec<NodeId>> {
    let unbroken = || nodes.iter().filter(|node| node.broken.is_none());
    let hashes = || unbroken().filter_map(|node| Some((node.id, node.state_hash.as_deref()?)));
    let mut counts: BTreeMap<&str, usize> = BTreeMap::new();
    for (_, hash) in hashes() {
        *counts.entry(hash).or_default() += 1;
    }
    let highest_count = counts.values().max().copied().unwrap_or(0);
    let nodes_without_hash = nodes.iter().filter(|node| node.state_hash.is_none()).count();
    // A hash is a possible winner if it would win or tie when all nodes without a hash turn out to have it.
    let possible_winners = counts.values().filter(|count| **count + nodes_without_hash >= highest_count).count();
    if possible_winners > 1 {
        return None;
    }
    Some(hashes().filter(|(_, hash)| counts[hash] < highest_count).map(|(node, _)| node).collect())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn node(id: NodeId, hash: Option<&str>) -> NodeResult {
        let error = hash.is_none().then(|| "silent".to_string());
        let address = "127.0.0.1:1".parse().unwrap();
        NodeResult {
            host: format!("keel{id}:7700"),
            id,
            address,
            state_hash: hash.map(String::from),
            error,
            broken: None,
            scrub: None,
            data_missing: None,
            is_down: hash.is_none(),
            is_witness: false,
        }
    }

    fn of(nodes: Vec<NodeResult>) -> ExitResult {
        conclusion(&CheckReport { index: 7, agree: all_agree(&nodes), nodes }, true)
    }

    #[test]
    fn the_minority_diverges() {
        let error = of(vec![node(1, Some("bad")), node(2, Some("a")), node(3, Some("a"))]).unwrap_err();
        assert_eq!(error.exit, Exit::Failed);
        assert!(error.message.contains("index 7; diverging: node 1."), "{error}");
    }

    #[test]
    fn a_tie_blames_no_node() {
        let error = of(vec![node(1, Some("a")), node(2, Some("b")), node(3, None)]).unwrap_err();
        assert!(error.message.contains("the states differ") && !error.message.contains("diverging"), "{error}");
    }

    #[test]
    fn no_node_is_blamed_while_the_missing_ones_could_agree_with_it() {
        let compared = [node(1, Some("a")), node(2, Some("a")), node(3, Some("b"))];
        let error = of([&compared[..], &[node(4, None), node(5, None)]].concat()).unwrap_err();
        assert!(error.message.contains("the states differ") && !error.message.contains("diverging"), "{error}");
        let error = of([&compared[..], &[node(4, Some("a")), node(5, None)]].concat()).unwrap_err();
        assert!(error.message.contains("diverging: node 3."), "{error}");
    }

    #[test]
    fn a_broken_node_is_replaced_only_if_another_is_intact() {
        let broken = |id| NodeResult { broken: Some("invariant I2 is broken".into()), ..node(id, Some("a")) };
        assert!(of(vec![broken(1), node(2, Some("b"))]).unwrap_err().message.contains("--rejoin"));
        let error = of(vec![broken(1), broken(2), node(3, None)]).unwrap_err();
        assert!(!error.message.contains("--rejoin"), "{error}");
        let error = of(vec![broken(1), broken(2), node(3, Some("b"))]).unwrap_err();
        assert!(!error.message.contains("diverging"), "{error}");
    }

    #[test]
    fn no_file_is_given_up_while_a_running_node_has_not_read_its_copy() {
        let scrub = ScrubStatus { damaged: 1, ..Default::default() };
        let damaged = NodeResult { scrub: Some(scrub), ..node(1, Some("a")) };
        let unread = NodeResult { error: Some("its data was not read".into()), ..node(2, Some("a")) };
        let cure = cure_of_damage(&[damaged, unread], true);
        assert!(!cure.contains("delete"), "{cure}");
    }

    #[test]
    fn a_node_without_a_response_is_reported_and_not_diverging() {
        let error = of(vec![node(1, Some("a")), node(2, Some("a")), node(3, None)]).unwrap_err();
        assert!(error.message.contains("not compared: node 3"), "{error}");
        assert!(!error.message.contains("diverging"), "{error}");
    }

    #[test]
    fn a_broken_invariant_fails_the_check() {
        let mut bad = node(2, Some("a"));
        bad.broken = Some("invariant I2 is broken".into());
        assert!(of(vec![node(1, Some("a")), bad]).unwrap_err().message.contains("broken invariant: node 2"));
    }

    #[test]
    fn damage_fails_the_check_until_it_is_repaired() {
        let finding = |mended| Finding { what: "x is damaged at offset 7".into(), files: vec!["/a b".into()], mended };
        let scrub =
            ScrubStatus { damaged: 2, mended: 1, findings: vec![finding(true), finding(false)], ..Default::default() };
        let mut bad = node(2, Some("a"));
        bad.scrub = Some(scrub.clone());
        let lines = lines_of(&bad);
        assert_eq!(lines[3], "  damaged: x is damaged at offset 7, bytes of /a b");
        let error = of(vec![node(1, Some("a")), bad.clone()]).unwrap_err();
        assert_eq!(error.exit, Exit::Damaged);
        assert!(error.message.contains("with damaged data: node 2, in /a b. No node has sent"), "{error}");
        let intact = NodeResult { scrub: Some(ScrubStatus::default()), ..node(1, Some("a")) };
        let cure = |other| cure_of_damage(&[other, bad.clone()], true);
        assert!(cure(NodeResult { is_witness: true, ..intact.clone() }).contains("delete them"));
        assert!(!cure(intact).contains("delete"));
        assert!(cure(node(1, None)).contains("start it"));
        bad.scrub = Some(ScrubStatus { mended: 2, ..scrub });
        of(vec![node(1, Some("a")), bad]).unwrap();
    }

    #[test]
    fn a_restart_of_the_node_fails_its_scrub() {
        let request = ScrubRequest { run: 7, number: 2 };
        let latest = |run, demand_done| request.progress(Ok((run, ScrubStatus { demand_done, ..Default::default() })));
        assert!(latest(7, 2).is_ok_and(|scrub| request.is_done(&scrub)));
        assert!(latest(7, 1).is_ok_and(|scrub| !request.is_done(&scrub)));
        // A new process counts its scrubs from 0, so its second scrub is not this one.
        for done in [0, 2] {
            assert_eq!(latest(8, done).unwrap_err(), "it was restarted while its data was read");
        }
    }

    #[test]
    fn equal_hashes_agree() {
        of(vec![node(1, Some("a")), node(2, Some("a"))]).unwrap();
    }
}
