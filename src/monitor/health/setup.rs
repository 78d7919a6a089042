//! What should be the same on all nodes: the keys that they accept, and the format of the state that they support.

use super::problem::Problem;
use super::report::{KeysReport, NodeReport};
use crate::net::NodeId;
use crate::net::keys::EXPIRY_WARNING;
use std::collections::BTreeMap;
use std::time::UNIX_EPOCH;

pub fn setup(reports: &[NodeReport]) -> Vec<Problem> {
    let keys: Vec<(NodeId, KeysReport)> = reports.iter().filter_map(|report| Some((report.id, report.keys?))).collect();
    let authorities = groups(&keys, |keys| (keys.authorities, keys.authorities_hash)).map(|groups| {
        let what = format!("the nodes trust different CAs: {groups}");
        Problem::warning(
            "keys-differ",
            what,
            "copy the same ca.pem to all nodes, and run `systemctl reload keelfs` there",
        )
    });
    let lists = groups(&keys, |keys| (keys.revoked, keys.revoked_hash)).map(|groups| {
        let what = format!("the nodes know different revoked certificates, so some of these still work: {groups}");
        let advice = "nodes learn them from each other within seconds. Before release 0.6.0 they do not: copy the \
                      CA's revoked.pem to those nodes, and run `systemctl reload keelfs` there";
        Problem::warning("keys-differ", what, advice)
    });
    let refused = keys.iter().filter(|(_, keys)| keys.reload_failed).map(|(node, _)| {
        let what = "it has refused its new certificate files, and uses the previous ones";
        Problem::warning("keys-refused", what, "`systemctl status keelfs` on its machine gives the reason").at(*node)
    });
    authorities.into_iter().chain(lists).chain(refused).chain(expiring(reports)).chain(held_back(reports)).collect()
}

fn expiring(reports: &[NodeReport]) -> Vec<Problem> {
    let now = UNIX_EPOCH.elapsed().unwrap_or_default().as_secs();
    let warning = |node, keys: &str, expiry: Option<u64>, advice: &str| {
        let seconds = expiry?.saturating_sub(now);
        let what = format!("{keys} expires within {} days", seconds.div_ceil(86_400));
        (seconds < EXPIRY_WARNING.as_secs()).then(|| Problem { node, ..Problem::warning("keys-expire", what, advice) })
    };
    let mut problems = Vec::new();
    for report in reports {
        let advice = "see --new-keys in `keelfs setup --help`";
        problems.extend(warning(Some(report.id), "its certificate", report.keys_expiry_seconds, advice));
    }
    let invited = reports.iter().filter_map(|report| report.invited_expiry_seconds).min();
    let advice = "`keelfs invite --list` shows which. Give their machines new certificates, and revoke the old ones";
    problems.extend(warning(None, "at least one issued certificate", invited, advice));
    problems
}

/// The nodes with each list, if there are several lists. `list`: its length, and its hash.
fn groups(keys: &[(NodeId, KeysReport)], list: impl Fn(&KeysReport) -> (u64, u64)) -> Option<String> {
    let mut groups: BTreeMap<(u64, u64), Vec<String>> = BTreeMap::new();
    keys.iter().for_each(|(node, keys)| groups.entry(list(keys)).or_default().push(node.to_string()));
    let shown: Vec<_> =
        groups.iter().map(|((count, _), nodes)| format!("{count} on node {}", nodes.join(", "))).collect();
    (groups.len() > 1).then(|| shown.join("; "))
}

/// The format whose rules apply. `None`: no node reports it.
pub fn format(reports: &[NodeReport]) -> Option<u32> {
    reports.iter().filter_map(|report| report.format).max()
}

fn held_back(reports: &[NodeReport]) -> Option<Problem> {
    let (format, newest) = (format(reports)?, reports.iter().filter_map(|report| report.format_supported).max()?);
    let behind = reports.iter().filter(|report| report.format_supported < Some(newest));
    let why = |report: &NodeReport| match &report.version {
        Some(version) => format!("node {} (version {version})", report.name().unwrap_or(report.id.to_string())),
        None => format!("node {} (down)", report.name().unwrap_or(report.id.to_string())),
    };
    let behind: Vec<String> = behind.map(why).collect();
    let what = format!("the state has format {format} instead of {newest}, because of {}", behind.join(", "));
    let advice = "upgrade and start these nodes, or remove those that are lost: newer features wait until then";
    (format < newest && !behind.is_empty()).then(|| Problem::notice("old-format", what, advice))
}
