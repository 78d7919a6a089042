//! Giving leases: the leader gives them to nodes, and each node gives them to its clients.
//!
//! No lease may outlast the right of its giver to answer reads. So a node's lease ends within the leader's trust, and a
//! client's lease ends within the lease or the trust of its node.

use super::Leases;
use super::clients::{RequestId, drop_everything};
use super::leaseholders::LeaseholderId;
use super::table::LeaseTable;
use super::trust::Promise;
use crate::peers::messages::{LeaseAnswer, LeaseRequest};
use keelfs_base::timing::{LEASE_RENEW_AFTER, LEASE_TIME};
use keelfs_fs::{Sequence, SessionId};
use keelfs_net::NodeId;
use keelfs_protocol::Invalidation;
use std::time::{Duration, Instant};
use tokio::time::timeout_at;

enum Renewal {
    /// The client must drop what `invalidation` names, and may then cache answers until `until`.
    Granted {
        invalidation: Invalidation,
        until: Instant,
    },
    Refused,
    NotYet,
}

impl Leases {
    /// Respond to another node, which reports what it has heard, and asks for a lease or returns it.
    pub fn lease(&self, node: NodeId, request: &LeaseRequest) -> LeaseAnswer {
        let arrived = Instant::now();
        let promise = self.trust.promise();
        let leaseholder = LeaseholderId { node, run: request.run };
        let answer = self.table.lock().lease(leaseholder, request, promise, arrived);
        // Committed entries may have waited for this report, or for the end of this lease.
        self.announcement_wanted.notify_one();
        self.wake_waiters();
        answer
    }

    /// Give a client a lease, or renew its lease. The client has dropped what the entries up to `dropped` touch. If
    /// `dropped` is `None`, the client caches nothing and wants no lease.
    ///
    /// This is a long poll: it returns when the client has something to drop, or its lease is due for renewal. The
    /// result is what to drop, and for how long from the beginning of this call the client may cache answers.
    pub async fn renew_lease(&self, client: u64, dropped: Option<u64>) -> (Invalidation, Duration) {
        let arrived = Instant::now();
        let no_lease = (drop_everything(0), Duration::ZERO);
        let Some(dropped) = dropped else {
            self.table.lock().clients.remove(client);
            self.wake_waiters();
            return no_lease;
        };
        self.table.lock().clients.confirm_dropped(client, dropped, arrived);
        self.wake_waiters();

        let due = arrived + LEASE_RENEW_AFTER;
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            match self.try_renew(client, due) {
                Renewal::Granted { invalidation, until } => {
                    return (invalidation, until.saturating_duration_since(arrived));
                }
                Renewal::Refused => return no_lease,
                Renewal::NotYet => {}
            }
            let _ = timeout_at(due.into(), changed.changed()).await;
        }
    }

    fn try_renew(&self, client: u64, due: Instant) -> Renewal {
        let now = Instant::now();
        let is_due = now >= due;
        let own_end = self.request_own_lease();
        let mut table = self.table.lock();
        if table.is_stopping {
            return Renewal::Refused;
        }
        let Some(own_end) = own_end else {
            return if is_due { Renewal::Refused } else { Renewal::NotYet };
        };
        if !is_due && table.clients.is_up_to_date(client, now) {
            return Renewal::NotYet;
        }
        let until = own_end.min(now + LEASE_TIME);
        let log_end = table.received();
        Renewal::Granted { invalidation: table.clients.extend(client, log_end, until, now), until }
    }

    /// From the command `first` on, the client is not told about its own commands (the rule "own changes" of the
    /// [parent module](super)). That ends with the client's present lease.
    pub fn name_session(&self, client: u64, session: SessionId, first: Sequence) {
        self.table.lock().clients.name_session(client, RequestId { session, sequence: first });
    }

    /// Make this node get or keep a lease. Returns until when it may answer reads by itself. `None`: it may not now.
    fn request_own_lease(&self) -> Option<Instant> {
        // `own_end` alone would not notice a suspension of the machine.
        let may_answer = self.request_permit().is_some();
        if may_answer { self.own_end() } else { None }
    }

    /// When this node's trust as the leader ends, or else its lease.
    fn own_end(&self) -> Option<Instant> {
        let end = match self.trust.promise() {
            Some(promise) => promise.until,
            None => self.table.lock().lease?.until,
        };
        (end > Instant::now()).then_some(end)
    }
}

impl LeaseTable {
    fn lease(
        &mut self,
        leaseholder: LeaseholderId,
        request: &LeaseRequest,
        promise: Option<Promise>,
        arrived: Instant,
    ) -> LeaseAnswer {
        let no_lease = LeaseAnswer::default();
        if request.ends {
            self.leaseholders.remove(leaseholder);
            return no_lease;
        }
        let Some(promise) = promise else { return no_lease };
        // What a node has heard of another leader says nothing about this one's entries.
        let heard = if promise.id.term == request.term { request.heard } else { 0 };
        let log_end = self.received();
        if self.is_stopping {
            // Extend no lease, but record what the node has heard: committed entries may be waiting for that.
            self.leaseholders.renew(leaseholder, heard, log_end, arrived, arrived);
            return no_lease;
        }
        let wanted_end = promise.until.min(arrived + LEASE_TIME);
        let until = self.leaseholders.renew(leaseholder, heard, log_end, wanted_end, arrived);
        let micros = until.saturating_duration_since(arrived).as_micros() as u64;
        LeaseAnswer { term: promise.id.term, first: log_end, micros }
    }
}
