//! How much space the leader expects each member to have.
//!
//! Before it proposes a command, the leader [checks that the command fits](super) on the disks, so that no change is
//! left half done. For that, it must predict the space of the other members.
//!
//! In each response to an append, a follower reports how many bytes it can still write (`free`), and its last durable
//! entry when it measured that (`durable`). From the free bytes, the leader subtracts the later entries of its own log,
//! and the commands *in flight*: those that the leader has accepted and not answered yet.
//!
//! For example, a follower has reported 100 MiB at entry 40. The leader's log has 30 MiB after that entry, and 10 MiB
//! are in flight. The leader then expects 60 MiB.
//!
//! Cost: a command in flight that is already in the log counts twice. So the estimate can be too low by the size of the
//! commands in flight (64 MiB at most), and a nearly full cluster may refuse a command that would fit.

use super::{Disks, FULL_BYTES, SILENT_AFTER};
use crate::members::catching_up::BEHIND_BYTES;
use crate::members::voters::Voters;
use crate::peers::messages::DiskReport;
use keelfs_net::NodeId;
use std::collections::BTreeSet;
use std::time::Instant;

impl Disks {
    /// Record the report of a peer.
    pub fn record_report(&self, node: NodeId, report: DiskReport) {
        self.known.lock().peers.insert(node, (Instant::now(), report));
    }

    /// Record which nodes are *witnesses*: voters that keep the contents of files only until enough other nodes, the
    /// *data nodes*, have them.
    pub fn set_witnesses(&self, witnesses: BTreeSet<NodeId>) {
        self.known.lock().witnesses = witnesses;
    }

    /// The bytes that a node can still write after it has stored this node's whole log and the commands in flight.
    /// `None`: the node has not reported recently.
    pub(super) fn free_at(&self, node: NodeId, in_flight: u64) -> Option<u64> {
        let report = if node == self.own {
            self.report()
        } else {
            let (at, report) = *self.known.lock().peers.get(&node)?;
            if at.elapsed() >= SILENT_AFTER {
                return None;
            }
            report
        };
        let unwritten = self.log.bytes_since(report.durable);
        Some(report.free.saturating_sub(unwritten).saturating_sub(in_flight))
    }

    /// Whether the node has reported recently, and will not be full after it has stored this node's whole log. The
    /// commands in flight are not counted.
    pub fn has_space(&self, node: NodeId) -> bool {
        self.free_at(node, 0).is_some_and(|free| free >= FULL_BYTES)
    }

    /// The free bytes on the fullest disk, of this node and of the data nodes that respond.
    pub fn least_free(&self) -> u64 {
        let peers: Vec<NodeId> = self.known.lock().peers.keys().copied().collect();
        let data_nodes = peers.into_iter().filter(|node| !self.is_witness(*node));
        data_nodes.filter_map(|node| self.free_at(node, 0)).fold(self.free_space().free, u64::min)
    }

    /// The free bytes of the fullest witness that responds; unlimited if there is none.
    pub fn free_on_witnesses(&self, in_flight: u64) -> u64 {
        let witnesses = self.known.lock().witnesses.clone();
        witnesses.into_iter().filter_map(|node| self.free_at(node, in_flight)).min().unwrap_or(u64::MAX)
    }

    /// The bytes that a majority has space for, as far as this node knows: with 10, 20 and 30 MiB on three voters,
    /// 20 MiB. A voter without a recent report counts as full. Before there are voters, only this node's disk counts.
    pub fn writable(&self, voters: &Voters) -> u64 {
        if voters.is_empty() {
            self.free_space().free
        } else {
            voters.reached(|node| Some(self.free_at(node, 0).unwrap_or(0))).unwrap_or(0)
        }
    }

    fn is_witness(&self, node: NodeId) -> bool {
        self.known.lock().witnesses.contains(&node)
    }

    /// Whether this peer lacks many bytes of committed entries, or entries that this node has purged already.
    pub(super) fn is_far_behind(&self, node: NodeId) -> bool {
        let Some((_, report)) = self.known.lock().peers.get(&node).copied() else { return false };
        let durable = report.durable;
        let uncommitted_bytes = self.log.bytes_since(self.log.committed().map_or(0, |id| id.index));
        let needs_snapshot = self.log.state().last_purged.is_some_and(|purged| purged.index > durable);
        // The peer lacks all entries after `durable`, but only the committed ones count.
        needs_snapshot || self.log.bytes_since(durable).saturating_sub(uncommitted_bytes) >= BEHIND_BYTES
    }
}
