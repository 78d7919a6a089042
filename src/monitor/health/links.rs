//! The links between the nodes. Each node probes its links to all other members, and reports for how long each has
//! been down. A node of 0.11.0 or earlier reports nothing, so its links count as working.

use super::problem::Problem;
use super::report::NodeReport;
use keelfs_net::{NodeAddress, NodeId};
use std::collections::BTreeMap;

/// A single probe may fail under load.
const DOWN_SECONDS_MIN: u64 = 8;

/// A link on which the last probe of the node `from` has not reached the node `to`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct FailingLink {
    pub from: NodeId,
    pub to: NodeId,
    /// Otherwise, the link has only just failed, or one of its nodes has just started.
    pub is_down: bool,
}

/// A link that fails in both directions is listed once.
pub(super) fn failing_links(reports: &[NodeReport]) -> Vec<FailingLink> {
    let mut by_ends = BTreeMap::new();
    for report in reports {
        let from = report.id;
        for (&to, &seconds) in report.link_down_seconds.iter().filter(|(_, seconds)| **seconds > 0) {
            let link = FailingLink { from, to, is_down: seconds >= DOWN_SECONDS_MIN };
            let listed = by_ends.entry((from.min(to), from.max(to))).or_insert(link);
            if !listed.is_down {
                *listed = link;
            }
        }
    }
    by_ends.into_values().collect()
}

impl FailingLink {
    pub(super) fn problem(self, reports: &[NodeReport]) -> Option<Problem> {
        let target = reports.iter().find(|report| report.id == self.to)?;
        let what = format!("its link to {} is down, or drops large packets", target.label());
        let advice = format!("check the route, the firewall and the MTU. On its machine, {}", mtu_test(target));
        Some(Problem::warning("link-down", what, advice).at(self.from))
    }
}

/// How to test whether large packets reach this node.
pub(super) fn mtu_test(target: &NodeReport) -> String {
    let host = target.host.parse().map_or_else(|_| target.address.ip().to_string(), |at: NodeAddress| at.host());
    format!("test that with `ping -M do -s 1472 {host}` (\"Links\" in docs/monitoring.md)")
}
