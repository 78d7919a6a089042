//! What this node's lease costs the other machines, so that a far node returns a lease that nobody uses.
//!
//! For example, nodes 1 and 2 are a majority, and commit a change within 1 ms. If node 3 has a lease, and is 80 ms
//! away, the change takes 80 ms longer.
//!
//! The leader names this *delay* with each lease. The follower adds the delay to a total for each change that it
//! receives. It returns the lease when the total has grown too much since the last read. Its clients get the total with
//! each renewal, and apply the same rule to their own leases.
//!
//! Within one site, the delay is zero. Returning a lease is always safe.

use crate::base::types::Entry;
use keelfs_base::timing::{NEAR_TIME, UNUSED_LEASE_COST_MAX};
use keelfs_fs::{Command, SessionId};
use openraft::EntryPayload;
use std::time::Duration;

/// A lease counts as a lasting cost when it has delayed the changes of others by so much. An unused lease of a far node
/// is returned long before.
const LASTING_COST_MIN: Duration = UNUSED_LEASE_COST_MAX.saturating_mul(4);

/// The leases on one node that keep delaying the changes of others, for monitoring.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FarReaders {
    /// How much longer each change takes because of the node's own lease.
    pub node_delay: Option<Duration>,
    pub client: Option<FarClient>,
}

/// A client for which each change waits.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct FarClient {
    pub delay: Duration,
    /// `None`: the client has not named its session.
    pub session: Option<SessionId>,
}

pub(super) fn is_lasting(delay: Duration, changes: u32) -> bool {
    delay > NEAR_TIME && delay.saturating_mul(changes) >= LASTING_COST_MIN
}

#[derive(Default)]
pub(super) struct Cost {
    pub(super) delay: Duration,
    /// The sum of the delays since the start of this process.
    pub(super) total: Duration,
    total_at_last_use: Duration,
    /// How many changes the present lease has delayed, without those of this node's own readers.
    changes_of_others: u32,
}

impl Cost {
    /// Count entries that have arrived while this node has a lease. `is_reader` tells the sessions of this node's clients.
    pub(super) fn count(&mut self, entries: &[Entry], is_reader: impl Fn(SessionId) -> bool) {
        for session in entries.iter().filter_map(waiting_session) {
            self.total = self.total.saturating_add(self.delay);
            if !is_reader(session) {
                self.changes_of_others = self.changes_of_others.saturating_add(1);
            }
        }
    }

    pub(super) fn begin_lease(&mut self) {
        self.record_use();
        self.changes_of_others = 0;
    }

    pub(super) fn lasting_delay(&self) -> Option<Duration> {
        is_lasting(self.delay, self.changes_of_others).then_some(self.delay)
    }

    pub(super) fn record_use(&mut self) {
        self.total_at_last_use = self.total;
    }

    pub(super) fn is_too_high(&self) -> bool {
        self.total - self.total_at_last_use >= UNUSED_LEASE_COST_MAX
    }
}

/// The session of the program that waits for this entry. None waits for the cluster's own entries, or for the renewal
/// of a session.
fn waiting_session(entry: &Entry) -> Option<SessionId> {
    let EntryPayload::Normal(proposal) = &entry.payload else { return None };
    let request = &proposal.stamped.request;
    let is_awaited = request.session != SessionId(0) && !matches!(request.command, Command::KeepAlive { .. });
    is_awaited.then_some(request.session)
}
