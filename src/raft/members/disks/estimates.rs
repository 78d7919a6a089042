//! How much space the leader expects each member to have.
//!
//! In each response to an append, a follower reports its free bytes, and its last durable entry when it measured them.
//! From the free bytes, the leader subtracts the later entries of its own log, and the commands in flight.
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
    pub fn record_report(&self, node: NodeId, report: DiskReport) {
        self.known.lock().peers.insert(node, (Instant::now(), report));
    }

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

    /// The commands in flight are not counted. A node without a recent report has no space.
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

    /// The bytes that a majority has space for. A voter without a recent report counts as full. `None`: no majority has
    /// reported recently.
    pub fn writable(&self, voters: &Voters) -> Option<u64> {
        if voters.is_empty() { Some(self.free_space().free) } else { voters.reached(|node| self.free_at(node, 0)) }
    }

    fn is_witness(&self, node: NodeId) -> bool {
        self.known.lock().witnesses.contains(&node)
    }

    pub(super) fn is_far_behind(&self, node: NodeId) -> bool {
        let Some((_, report)) = self.known.lock().peers.get(&node).copied() else { return false };
        let durable = report.durable;
        let uncommitted_bytes = self.log.bytes_since(self.log.committed().map_or(0, |id| id.index));
        let needs_snapshot = self.log.state().last_purged.is_some_and(|purged| purged.index > durable);
        needs_snapshot || self.log.bytes_since(durable).saturating_sub(uncommitted_bytes) >= BEHIND_BYTES
    }
}
