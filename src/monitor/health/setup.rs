//! Problems in the setup of the nodes: their certificates, and their programs.

use super::formats;
use super::problem::Problem;
use super::report::{KeysReport, NodeReport};
use keelfs_net::NodeId;
use keelfs_net::keys::EXPIRY_WARNING;
use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

/// How to restart a node that an upgrade of the package has left running.
pub const TO_RESTART_IN_TURN: &str = "run `dpkg-reconfigure keelfs` on its machine, which waits for the turn again. \
                                             `systemctl restart keelfs` does not wait, and may pause all machines";

/// All problems with certificates, and with the format.
pub fn setup(reports: &[NodeReport]) -> Vec<Problem> {
    let keys: Vec<(NodeId, KeysReport)> = reports.iter().filter_map(|report| Some((report.id, report.keys?))).collect();
    let mut problems = Vec::new();
    if let Some(groups) = groups(&keys, |keys| ListDigest { length: keys.authorities, hash: keys.authorities_hash }) {
        let what = format!("the nodes trust different CAs: {groups}");
        let advice = "copy the same ca.pem to all nodes, and run `systemctl reload keelfs` there";
        problems.push(Problem::warning("keys-differ", what, advice));
    }
    if let Some(groups) = groups(&keys, |keys| ListDigest { length: keys.revoked, hash: keys.revoked_hash }) {
        let what = format!("the nodes know different revoked certificates, so some of these still work: {groups}");
        let advice = "nodes learn them from each other within seconds; if this lasts, check that they reach each other";
        problems.push(Problem::warning("keys-differ", what, advice));
    }
    for (node, _) in keys.iter().filter(|(_, keys)| keys.reload_failed) {
        let what = "it has refused its new certificate files, and uses the previous ones";
        let advice = "`systemctl status keelfs` on its machine gives the reason";
        problems.push(Problem::warning("keys-refused", what, advice).at(*node));
    }
    problems.extend(expiring(reports));
    problems.extend(formats::problem(reports));
    problems
}

fn expiring(reports: &[NodeReport]) -> Vec<Problem> {
    let now_seconds = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let mut problems = Vec::new();
    for report in reports {
        if let Some(days) = days_if_soon(report.keys_expiry_seconds, now_seconds) {
            let what = format!("its certificate expires within {days} days");
            let advice = "see --new-keys in `keelfs setup --help`";
            problems.push(Problem::warning("keys-expire", what, advice).at(report.id));
        }
    }
    let earliest_issued_expiry = reports.iter().filter_map(|report| report.invited_expiry_seconds).min();
    if let Some(days) = days_if_soon(earliest_issued_expiry, now_seconds) {
        let what = format!("at least one issued certificate expires within {days} days");
        let advice =
            "`keelfs invite --list` shows which. Give their machines new certificates, and revoke the old ones";
        problems.push(Problem::warning("keys-expire", what, advice));
    }
    problems
}

fn days_if_soon(expiry_seconds: Option<u64>, now_seconds: u64) -> Option<u64> {
    let seconds_left = expiry_seconds?.saturating_sub(now_seconds);
    (seconds_left < EXPIRY_WARNING.as_secs()).then(|| seconds_left.div_ceil(86_400))
}

#[derive(PartialEq, Eq, PartialOrd, Ord)]
struct ListDigest {
    length: u64,
    hash: u64,
}

/// Groups the nodes by their lists. For example, `1 on node 1, 2; 2 on node 3` says that the list of node 3 has two
/// items. `None`: all nodes have the same list.
fn groups(keys: &[(NodeId, KeysReport)], digest_of: impl Fn(&KeysReport) -> ListDigest) -> Option<String> {
    let mut groups: BTreeMap<ListDigest, Vec<String>> = BTreeMap::new();
    for (node, report) in keys {
        groups.entry(digest_of(report)).or_default().push(node.to_string());
    }
    let shown: Vec<_> =
        groups.iter().map(|(digest, nodes)| format!("{} on node {}", digest.length, nodes.join(", "))).collect();
    (groups.len() > 1).then(|| shown.join("; "))
}

/// A node whose program was replaced while it ran. Only a command on the node's machine can find that out.
pub fn old_program(node: NodeId) -> Problem {
    Problem::notice("old-program", "it runs another program than the installed one", TO_RESTART_IN_TURN).at(node)
}
