//! What this node's lease costs the other machines, so that a far node returns a lease that nobody uses.
//!
//! Each change waits until all holders of a [lease](super) have heard it. For example, nodes 1 and 2 are a majority,
//! and commit a change within 1 ms. If node 3 has a lease, and is 80 ms away, the change takes 80 ms longer.
//!
//! The leader knows the distances, and names this *delay* with each lease. The follower adds the delay to a total for
//! each change that it receives. It returns the lease when the total has grown too much since the last read. Its
//! clients get the total with each renewal, and apply the same rule to their own leases.
//!
//! Within one site, the delay is zero, and nothing here has an effect. Returning a lease is always safe.

use crate::base::types::Entry;
use keelfs_base::timing::UNUSED_LEASE_COST_MAX;
use keelfs_fs::{Command, SessionId};
use openraft::EntryPayload;
use std::time::Duration;

#[derive(Default)]
pub(super) struct Cost {
    /// How much longer each change takes while this node has a lease.
    pub(super) delay: Duration,
    /// The sum of the delays since the start of this process.
    pub(super) total: Duration,
    total_at_last_use: Duration,
}

impl Cost {
    /// Count entries that have arrived while this node has a lease.
    pub(super) fn count(&mut self, entries: &[Entry]) {
        let changes = entries.iter().filter(|entry| is_awaited(entry)).count();
        self.total = self.total.saturating_add(self.delay.saturating_mul(changes as u32));
    }

    pub(super) fn record_use(&mut self) {
        self.total_at_last_use = self.total;
    }

    /// Whether the lease has cost too much since its last use.
    pub(super) fn is_too_high(&self) -> bool {
        self.total - self.total_at_last_use >= UNUSED_LEASE_COST_MAX
    }
}

/// Whether a program waits for this entry. None waits for the cluster's own entries, or for the renewal of a session.
fn is_awaited(entry: &Entry) -> bool {
    let EntryPayload::Normal(proposal) = &entry.payload else { return false };
    let request = &proposal.stamped.request;
    request.session != SessionId(0) && !matches!(request.command, Command::KeepAlive { .. })
}
