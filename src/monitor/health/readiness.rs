//! Which voters the majority can rely on. This decides how many nodes may fail, and whether a command may stop a node.
//!
//! A voter is *ready* if it responds, can store the next change, could start again, and is not about to stop. A node
//! that is full or far behind still votes, but a majority that depends on it commits no data.
//!
//! Two sources are combined. The *roster* is the list of members, and if it comes from the leader, it says which of
//! them respond to the leader. But the leader takes a moment to notice that a node is down, and the roster says nothing
//! about disks. So the caller has also asked each node for its own [`NodeReport`], which shows all other faults.

use super::report::NodeReport;
use crate::net::NodeId;
use crate::raft::{Roster, RosterEntry};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    pub ready: BTreeSet<NodeId>,
    /// The voters that are not ready, each with a text that names its fault and says what to do.
    pub unready: BTreeMap<NodeId, &'static str>,
}

impl Readiness {
    pub fn of(reports: &[NodeReport], roster: &Roster) -> Readiness {
        let mut readiness = Readiness::default();
        for (&node, entry) in roster.nodes.iter().filter(|(_, entry)| entry.voter) {
            let report = reports.iter().find(|report| report.id == node);
            if let Some(fault) = fault_of(report, entry) {
                readiness.unready.insert(node, fault);
            } else {
                readiness.ready.insert(node);
            }
        }
        readiness
    }

    pub fn voters(&self) -> usize {
        self.ready.len() + self.unready.len()
    }

    /// So many of the ready voters may fail before the majority is lost.
    pub fn may_fail(&self) -> usize {
        self.ready.len().saturating_sub(self.voters() / 2 + 1)
    }

    pub fn has_majority(&self) -> bool {
        self.has_majority_without(|_| false)
    }

    /// Whether a majority is still ready after the nodes for which `stops` is true have stopped.
    pub fn has_majority_without(&self, stops: impl Fn(NodeId) -> bool) -> bool {
        self.ready.iter().filter(|node| !stops(**node)).count() > self.voters() / 2
    }

    /// A text to append to a message. For each voter that is not ready, it has a part such as `; node 3 is full: free
    /// space on its disk`.
    pub fn faults(&self) -> String {
        self.unready.iter().map(|(node, fault)| format!("; node {node} {fault}")).collect()
    }
}

/// Why a voter is not ready, and what to do. `None`: it is ready.
fn fault_of(report: Option<&NodeReport>, entry: &RosterEntry) -> Option<&'static str> {
    // A voter must respond both to the leader and to this client. `answers` is `None` if the roster is not the
    // leader's, and then only the report counts.
    let is_cut_off_from_leader = entry.answers == Some(false);
    let report_if_responding = report.filter(|report| report.responds() && !is_cut_off_from_leader);
    let fault = match report_if_responding {
        None => "does not respond: start it, or if it is lost, replace it",
        Some(report) if report.shutting_down => "is shutting down: wait until its machine is back",
        Some(report) if report.disk_hangs => "has a disk that hangs: check that disk",
        Some(report) if report.data_missing.is_some() => "may not start again: see `keelfs status`",
        Some(report) if report.disk_unusable.is_some() => "cannot use its disk: see `keelfs status`",
        Some(report) if report.storage_full == Some(true) => "is full: free space on its disk",
        Some(report) if report.is_behind() => "is behind the leader: let it catch up",
        Some(_) => return None,
    };
    Some(fault)
}
