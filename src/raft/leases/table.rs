//! What this node knows about leases: those that it holds and has given, and how far each log entry has got.
//!
//! An entry passes these stages on a node: it is received, [examined](super::touches), heard, reported, and announced.

use super::clients::Clients;
use super::cost::Cost;
use super::leaseholders::Leaseholders;
use super::touches::Touches;
use keelfs_base::bugs::{self, Bug};
use keelfs_net::NodeId;
use std::collections::BTreeMap;
use std::time::Instant;

/// All mutable data of [`Leases`](super::Leases), under one lock.
#[derive(Default)]
pub(super) struct LeaseTable {
    pub(super) touches: Touches,
    pub(super) clients: Clients,
    pub(super) leaseholders: Leaseholders,
    /// The lease that the leader has given to this node. It may have ended.
    pub(super) lease: Option<NodeLease>,
    /// Tells this leaseholder from the node's earlier ones. It changes with each start, and each returned lease.
    pub(super) run: u64,
    /// The last entry that this node has reported to the leader as heard. The report may still be on its way.
    pub(super) reported: u64,
    /// The last entry whose report need not be sent again. A report in a separate request counts here when the leader
    /// has answered. A report in the response to an append counts at once: if that response is lost, the next renewal
    /// of the lease makes up for the report.
    pub(super) delivered: u64,
    /// Until then, the report of new entries waits for the response to an append, which can carry it.
    pub(super) report_by: Option<Instant>,
    pub(super) last_read: Option<Instant>,
    pub(super) cost: Cost,
    pub(super) announced: u64,
    /// As leader: the last commit index that was sent to each node.
    pub(super) told: BTreeMap<NodeId, u64>,
    /// This node is about to stop, and gives no more leases.
    pub(super) is_stopping: bool,
}

#[derive(Clone, Copy)]
pub(super) struct NodeLease {
    pub(super) term: u64,
    /// The end of the leader's log when the lease began. The leader has announced entries up to there without waiting
    /// for this node, so this node answers no read under the lease before it has applied this entry.
    pub(super) first: u64,
    /// When the request for the last renewal was sent.
    pub(super) since: Instant,
    pub(super) until: Instant,
}

impl LeaseTable {
    pub(super) fn received(&self) -> u64 {
        self.touches.received.map_or(0, |id| id.index)
    }

    /// The last entry that this node and all its clients have heard.
    pub(super) fn heard(&self, now: Instant) -> u64 {
        if self.clients.any_has_lease(now) && !bugs::is_enabled(Bug::HeardBeforeClients) {
            // Clients are told only of examined entries, so no later entry counts as heard.
            let examined = self.touches.examined();
            self.clients.heard(now).map_or(examined, |confirmed| confirmed.min(examined))
        } else {
            self.received()
        }
    }

    /// Record that the commit index `index` is about to be sent to `node`. Returns whether it is new to the node.
    pub(super) fn mark_told(&mut self, node: NodeId, index: u64) -> bool {
        let told = self.told.entry(node).or_default();
        let is_new = index > *told;
        *told = index.max(*told);
        is_new
    }
}
