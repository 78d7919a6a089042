//! What this node knows about leases: those that it holds and has given, and how far each log entry has got.
//!
//! A [lease](super) lets a node answer reads from its state, and a client from its cache. An entry *touches* the
//! answers that it may outdate. No entry may be applied while a holder of a lease still gives answers that the entry
//! touches.
//!
//! An entry therefore passes these stages on a node:
//!
//! 1. *Received*: the log is about to write the entry.
//! 2. *Examined*: the node knows which answers the entry touches.
//! 3. *Heard*: the node's clients have dropped those answers from their caches.
//! 4. *Reported*: the node, as a follower, has sent the leader a report that it has heard the entry. The report goes
//!    with the response to an append, or else in a separate request.
//! 5. *Announced*: the entry is committed, and all holders have heard it, so the leader lets all nodes apply it.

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
    /// The received entries that are not applied yet, and what they touch.
    pub(super) touches: Touches,
    /// The leases that this node has given to its clients.
    pub(super) clients: Clients,
    /// The leases that this node, as the leader, has given to other nodes.
    pub(super) leaseholders: Leaseholders,
    /// The lease that the leader has given to this node. It may have ended.
    pub(super) lease: Option<NodeLease>,
    /// Tells the leader this holder from the node's earlier ones. It changes with each start, and each returned lease.
    pub(super) run: u64,
    /// The last entry that this node has reported to the leader as heard. The report may still be on its way.
    pub(super) reported: u64,
    /// The last entry whose report need not be sent again. A report in a separate request counts here when the leader
    /// has answered. A report in the response to an append counts at once: if that response is lost, the next renewal
    /// of the lease makes up for the report.
    pub(super) delivered: u64,
    /// Until then, the report of new entries waits for the response to an append, which can carry it. Afterwards it is
    /// sent in a separate request. `None`: the report does not wait.
    pub(super) report_by: Option<Instant>,
    /// When a reader last wanted an answer from this node's state.
    pub(super) last_read: Option<Instant>,
    /// How much this node's lease delays changes.
    pub(super) cost: Cost,
    /// The last announced entry, which this node and its followers may apply.
    pub(super) announced: u64,
    /// As leader: the last commit index that was sent to each node.
    pub(super) told: BTreeMap<NodeId, u64>,
    /// This node is about to stop, and gives no more leases.
    pub(super) is_stopping: bool,
}

/// A lease that the leader of `term` has given to this node.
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
    /// The last entry in this node's log.
    pub(super) fn received(&self) -> u64 {
        self.touches.received.map_or(0, |id| id.index)
    }

    /// The last entry that this node and all its clients have heard.
    pub(super) fn heard(&self, now: Instant) -> u64 {
        // The deliberate bug reports entries as heard before the clients have dropped what they touch.
        if self.clients.any_has_lease(now) && !bugs::is_enabled(Bug::HeardBeforeClients) {
            // Clients are told only of examined entries, so no later entry counts as heard.
            let examined = self.touches.examined();
            // `None`: no client owes a confirmation.
            self.clients.heard(now).map_or(examined, |confirmed| confirmed.min(examined))
        } else {
            // Without a lease, no client answers from its cache, so a received entry is heard at once.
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
