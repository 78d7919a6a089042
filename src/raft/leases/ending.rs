//! Ending the leases that this node has given, before it transfers leadership or stops.
//!
//! A [lease](super) lets its holder answer reads from memory for a short time, because the node that gave the lease
//! tells the holder of each change before the change becomes visible. A leader gives leases to other nodes, and a node
//! gives leases to its clients. After a transfer or a stop, this node could no longer do its part, and a holder could
//! give stale answers. So this node first stops renewing leases, and waits until each one has ended or was returned.

use super::Leases;
use super::table::LeaseTable;
use keelfs_base::bugs::{self, Bug};
use std::time::Instant;
use tokio::time::timeout_at;

impl Leases {
    /// Prepare a transfer of leadership. Each lease is a *promise* that no other leader is elected while it lasts. So
    /// give no more leases in this term, and wait until the given ones have ended.
    pub async fn end_promises(&self) {
        let Some(leader) = self.trust.leader() else { return };
        self.trust.stop_promising(leader);
        // The deliberate bug transfers leadership while the leases last.
        if !bugs::is_enabled(Bug::TransferAtOnce) {
            self.wait_until_end(|table| {
                // `leaseholders` has the leases of other nodes, and `clients` those of this node's own clients.
                let end_of_nodes = table.leaseholders.ends(Instant::now()).max();
                end_of_nodes.max(table.clients.last_end())
            })
            .await;
        }
        // A leader does not vote while its promises last. They have ended, so it may now vote for its successor.
        self.trust.record_hand_over(leader);
    }

    /// Before this node stops, refuse its clients' renewals, which makes them drop their caches. Returns when each
    /// client has returned its lease, or the lease has ended.
    pub async fn end_clients(&self) {
        self.table.lock().is_stopping = true;
        self.wake_waiters();
        self.wait_until_end(|table| table.clients.last_end()).await;
    }

    /// Wait until some leases have ended or were returned. `last_end` computes when the last of them ends.
    async fn wait_until_end(&self, last_end: impl Fn(&LeaseTable) -> Option<Instant>) {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let end = last_end(&self.table.lock());
            let Some(end) = end.filter(|end| *end > Instant::now()) else { return };
            let _ = timeout_at(end.into(), changed.changed()).await;
        }
    }
}
