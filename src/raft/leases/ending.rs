//! Ending the leases that this node has given, before it transfers leadership or stops. Afterwards it could no longer
//! tell the leaseholders of changes.

use super::Leases;
use super::table::LeaseTable;
use keelfs_base::bugs::{self, Bug};
use std::time::Instant;
use tokio::time::timeout_at;

impl Leases {
    /// Prepare a transfer of leadership: give no more leases in this term, and wait until the given ones have ended.
    pub async fn end_promises(&self) {
        let Some(leader) = self.trust.leader() else { return };
        self.trust.stop_promising(leader);
        if !bugs::is_enabled(Bug::TransferAtOnce) {
            self.wait_until_end(|table| {
                let end_of_nodes = table.leaseholders.ends(Instant::now()).max();
                end_of_nodes.max(table.clients.last_end())
            })
            .await;
        }
        // The promises have ended, so this node may now vote for its successor.
        self.trust.record_hand_over(leader);
    }

    /// Before this node stops, refuse its clients' renewals, which makes them drop their caches. Returns when each
    /// client has returned its lease, or the lease has ended.
    pub async fn end_clients(&self) {
        self.table.lock().is_stopping = true;
        self.wake_waiters();
        self.wait_until_end(|table| table.clients.last_end()).await;
    }

    /// Wait until some leases have ended or were returned.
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
