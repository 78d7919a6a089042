//! Records about the nodes of the cluster: which node ids are in use, and the last known start of each node.
//!
//! A node whose data directory was emptied or reverted has forgotten votes and acknowledged entries. It must never take
//! part again, because a quorum that counts it could elect two leaders in a term or lose acknowledged entries. Such a
//! node is recognized by comparing what it reports at a start with what the cluster has recorded before:
//!
//! * its *instance*, a random number chosen when its data directory was created. Another instance means another
//!   directory: the first one was lost;
//! * its *incarnation*, which rises with each start, and its *run*, a random number chosen at each start. A lower
//!   incarnation, or the same one with another run, means that the directory is an old copy;
//! * how far its log is durable, which leaders record every few seconds (`NodeRecord::holds`). If the log ends before
//!   that point at a later start, the directory is an old copy as well. This also detects a copy that was made during
//!   the node's last run, and so has the right incarnation.
//!
//! Decision: these records are in the replicated state, not on each peer's own disk. Every node gets them by replaying
//! the log or from a Raft snapshot, also a node that joins later or was repaired, and a start is recorded once a
//! majority has its entry. Cost: one log entry for each start of a node, and one every few seconds while there is work.
//! A node that lags behind may briefly accept a start that the others reject.
//!
//! Node ids are never reused, and `next_node` is the next id to allocate. A removed node has no record. So an id
//! without a record belongs to a removed node if it is below `next_node`, and otherwise to a node that is not known
//! yet.

use crate::state::records::NodeRecord;
use crate::state::rules::Rules;
use crate::state::{Entry, State};
use crate::{Ino, LogIndex, NodeCommand, NodeHolds, NodeStart, Outcome, Refusal, Reply};

/// Why a start of a node may never take part in the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RejectionReason {
    #[error("node {node} was removed from the cluster, and node ids are never reused")]
    Removed { node: u64 },
    #[error("node {node} has another data directory than the one that the cluster knows: its disk was lost or emptied")]
    Wiped { node: u64 },
    #[error(
        "node {node} has been reverted: this is start {found} of its data directory, but the cluster has seen a different start \
         {known}, so the directory is an old copy"
    )]
    OldStart { node: u64, found: u64, known: u64 },
    #[error(
        "node {node} has been reverted: its log ends at entry {found}, but it had entry {known} before, so its data directory is \
         an old copy"
    )]
    OldLog { node: u64, found: u64, known: u64 },
}

impl State {
    /// Apply an entry that changes the Raft membership. `members` are all members, learners included.
    pub fn set_members(&mut self, index: LogIndex, members: &[u64]) {
        self.skip(index);
        self.update_witness_records(index, members);

        // A node that has got its id, but was never a member, keeps its record: it may still join.
        let was_removed = |node: &u64, record: &NodeRecord| record.member && !members.contains(node);
        let removed: Vec<u64> =
            self.nodes.iter().filter(|(node, record)| was_removed(node, record)).map(|(node, _)| *node).collect();
        for node in removed {
            self.nodes.remove(&node);
        }

        for node in members {
            let record = match self.nodes.get(node) {
                Some(known) => NodeRecord { member: true, ..known.clone() },
                None => NodeRecord { member: true, start: None, holds: LogIndex(0) },
            };
            self.nodes.insert(*node, record);
            self.next_node = self.next_node.max(node.saturating_add(1));
        }
    }

    /// The first start of a node may take part, even if the state has not allocated its id yet.
    pub fn check_start(&self, node: u64, start: &NodeStart) -> Result<(), RejectionReason> {
        let Some(record) = self.nodes.get(&node) else {
            return if node < self.next_node { Err(RejectionReason::Removed { node }) } else { Ok(()) };
        };
        let Some(known) = &record.start else { return Ok(()) };
        if start.instance != known.instance {
            return Err(RejectionReason::Wiped { node });
        }
        let is_other_run = start.run != known.run;
        if start.incarnation < known.incarnation || (start.incarnation == known.incarnation && is_other_run) {
            return Err(RejectionReason::OldStart { node, found: start.incarnation, known: known.incarnation });
        }
        // A run is checked again whenever it connects to a peer, and always reports the `log_end` of its start. So only
        // a later run must reach `holds`.
        if is_other_run && start.log_end < record.holds {
            return Err(RejectionReason::OldLog { node, found: start.log_end.0, known: record.holds.0 });
        }
        Ok(())
    }

    pub fn node_start(&self, node: u64) -> Option<&NodeStart> {
        self.nodes.get(&node)?.start.as_ref()
    }

    /// 0 if nothing is recorded.
    pub fn node_holds(&self, node: u64) -> LogIndex {
        self.nodes.get(&node).map_or(LogIndex(0), |record| record.holds)
    }

    pub(super) fn apply_node_command(&mut self, entry: &Entry, command: &NodeCommand) -> Outcome {
        match command {
            NodeCommand::Allocate => self.allocate_node().map(Reply::Node),
            NodeCommand::AllocateWitness => {
                let node = self.allocate_node()?;
                self.add_witness(node);
                Ok(Reply::Node(node))
            }
            NodeCommand::Cover(coverage) => self.record_coverage(entry.index, coverage),
            NodeCommand::Start { node, start } => self.record_start(*node, start),
            NodeCommand::Holds(reports) => {
                for report in reports {
                    self.record_durable_log(entry, report);
                }
                Ok(Reply::Done)
            }
            NodeCommand::Raise { format } => self.raise_format(entry, *format),
        }
    }

    /// The format may be one that this build does not support. The node then stops before it applies another entry.
    fn raise_format(&mut self, entry: &Entry, format: u32) -> Outcome {
        // Earlier formats record no moves, so the next incremental backup must save the whole tree.
        if !self.rules().records_moves() && Rules(format).records_moves() {
            self.update_inode(Ino::ROOT, |root| root.mark_moved(entry.index));
        }
        if !self.rules().snapshots_have_expiring() && Rules(format).snapshots_have_expiring() {
            self.snapshots.expiring_shown_since = Some(entry.index);
        }
        self.format = self.format.max(format);
        Ok(Reply::Done)
    }

    fn allocate_node(&mut self) -> Result<u64, Refusal> {
        let node = self.next_node;
        self.next_node = node.checked_add(1).ok_or(Refusal::Invalid)?;
        self.nodes.insert(node, NodeRecord { member: false, start: None, holds: LogIndex(0) });
        Ok(node)
    }

    fn record_start(&mut self, node: u64, start: &NodeStart) -> Outcome {
        let record_of_member = self.nodes.get(&node).filter(|record| record.member);
        let known = record_of_member.cloned().ok_or(Refusal::NotPermitted)?;
        self.check_start(node, start).map_err(|_| Refusal::NotPermitted)?;
        self.nodes.insert(node, NodeRecord { start: Some(*start), ..known });
        Ok(Reply::Done)
    }

    /// A healthy log can become shorter too, when a new leader replaces entries that were not committed. So only a
    /// committed index may be recorded, and here only the entries before this one are known to be committed.
    fn record_durable_log(&mut self, entry: &Entry, report: &NodeHolds) {
        let Some(record) = self.nodes.get(&report.node) else { return };
        let is_from_recorded_run = record.start.is_some_and(|start| start.run == report.run);
        let is_committed = report.upto < entry.index;
        let is_progress = report.upto > record.holds;
        if is_from_recorded_run && is_committed && is_progress {
            let record = NodeRecord { holds: report.upto, ..record.clone() };
            self.nodes.insert(report.node, record);
        }
    }
}
