//! Which voters the majority can rely on. This decides how many nodes may fail, and whether a command may stop a node.
//!
//! A voter is *ready* if it responds, can store the next change, could start again, and is not about to stop. A node
//! that is full or far behind still votes, but a majority that depends on it commits no data.
//!
//! Ready voters form a majority only if they are also connected. For example, if nodes 2 and 3 reach only node 1, then
//! either of them may stop, but node 1 may not.
//!
//! The roster is not enough: the leader takes a moment to notice that a node is down, and the roster says nothing about
//! disks. So each node's own [`NodeReport`] counts too.

use super::links::{FailingLink, failing_links};
use super::report::{NodeReport, leader};
use keelfs_net::NodeId;
use keelfs_raft::{Roster, RosterEntry};
use std::collections::{BTreeMap, BTreeSet};

#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Readiness {
    pub ready: BTreeSet<NodeId>,
    /// Each text names the voter's fault, and says what to do.
    pub unready: BTreeMap<NodeId, &'static str>,
    leader: Option<NodeId>,
    links: Vec<FailingLink>,
}

impl Readiness {
    pub fn of(reports: &[NodeReport], roster: &Roster) -> Readiness {
        let mut readiness =
            Readiness { leader: leader(reports), links: failing_links(reports), ..Readiness::default() };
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

    /// So many of the ready voters may fail before the majority is lost, whichever they are.
    pub fn may_fail(&self) -> usize {
        let spare = self.ready.len().saturating_sub(self.majority());
        if !self.lacks_link() {
            return spare;
        }
        (1..=spare).take_while(|failures| self.survives(&self.ready, *failures, NodeId::MIN)).count()
    }

    /// Whether these voters keep a majority if any `failures` of them fail. Only those from the id `first` on are tried,
    /// so that each combination is tried once.
    fn survives(&self, voters: &BTreeSet<NodeId>, failures: usize, first: NodeId) -> bool {
        if failures == 0 {
            return self.can_commit(voters);
        }
        voters.range(first..).all(|&node| self.survives(&without(voters, node), failures - 1, node))
    }

    pub fn has_majority(&self) -> bool {
        self.has_majority_without(|_| false)
    }

    pub fn has_majority_without(&self, stops: impl Fn(NodeId) -> bool) -> bool {
        self.can_commit(&self.ready.iter().copied().filter(|node| !stops(*node)).collect())
    }

    /// A text to append to a message, such as `; node 3 is full: free space on its disk`.
    pub fn faults(&self) -> String {
        let of_nodes = self.unready.iter().map(|(node, fault)| format!("; node {node} {fault}"));
        let of_links = self.failing_among(&self.ready).map(|FailingLink { from, to, is_down }| {
            let fault = if is_down { "is down: see `keelfs status`" } else { "is not known to work yet" };
            format!("; the link from node {from} to node {to} {fault}")
        });
        of_nodes.chain(of_links).collect()
    }

    /// Whether a link between two ready voters is down.
    pub fn lacks_link(&self) -> bool {
        self.down_links().next().is_some()
    }

    pub(super) fn down_links(&self) -> impl Iterator<Item = FailingLink> {
        self.failing_among(&self.ready).filter(|link| link.is_down)
    }

    fn failing_among(&self, nodes: &BTreeSet<NodeId>) -> impl Iterator<Item = FailingLink> {
        self.links.iter().copied().filter(|link| nodes.contains(&link.from) && nodes.contains(&link.to))
    }

    fn majority(&self) -> usize {
        self.voters() / 2 + 1
    }

    fn can_commit(&self, voters: &BTreeSet<NodeId>) -> bool {
        self.keeps_leader(voters) || self.can_elect(voters)
    }

    /// The leader needs no links between the other voters.
    fn keeps_leader(&self, voters: &BTreeSet<NodeId>) -> bool {
        let Some(leader) = self.leader.filter(|leader| voters.contains(leader)) else { return false };
        let is_of_leader = |link: &FailingLink| link.from == leader || link.to == leader;
        let cut_off = self.failing_among(voters).filter(|link| link.is_down && is_of_leader(link)).count();
        voters.len() - cut_off >= self.majority()
    }

    /// Whether these voters contain a majority in which each node reaches each other one. Fewer links may not do: a node
    /// that reaches all others cannot win an election if its log is shorter than theirs.
    ///
    /// Each link must be known to work. In a round of restarts, no node may have run for long enough to call it down.
    fn can_elect(&self, voters: &BTreeSet<NodeId>) -> bool {
        if voters.len() < self.majority() {
            return false;
        }
        let Some(FailingLink { from, to, .. }) = self.failing_among(voters).next() else { return true };
        self.can_elect(&without(voters, from)) || self.can_elect(&without(voters, to))
    }
}

fn without(nodes: &BTreeSet<NodeId>, node: NodeId) -> BTreeSet<NodeId> {
    nodes - &BTreeSet::from([node])
}

fn fault_of(report: Option<&NodeReport>, entry: &RosterEntry) -> Option<&'static str> {
    // A voter must respond both to the leader and to this client.
    let is_cut_off_from_leader = entry.answers == Some(false);
    let responds_here = report.is_some_and(NodeReport::responds);
    let fault = match report {
        _ if !responds_here && entry.answers == Some(true) => {
            "does not respond to this machine, but to the leader: if this lasts, check that link"
        }
        Some(report) if report.may_be_rebooting() => "does not respond: wait if it reboots, or else start it",
        _ if !responds_here => "does not respond: start it, or if it is lost, replace it",
        _ if is_cut_off_from_leader => "does not respond to the leader: if this lasts, see `keelfs status`",
        Some(report) if report.shutting_down => "is shutting down: wait until its machine is back",
        Some(report) if report.disk_hangs => "has a disk that hangs: check that disk",
        Some(report) if report.data_missing.is_some() => "may not start again: see `keelfs status`",
        Some(report) if report.disk_unusable.is_some() => "cannot use its disk: see `keelfs status`",
        Some(report) if report.storage_full == Some(true) => "is full: free space on its disk",
        Some(report) if report.is_behind() => "is behind the leader: let it catch up, as `keelfs status` advises",
        _ => return None,
    };
    Some(fault)
}
