//! Which committed entries may be applied and shown.

use super::leaseholders::LeaseholderId;
use super::table::LeaseTable;
use super::{IDLE_TIME, Leases};
use crate::base::types::LogId;
use crate::peers::messages::LeaseRequest;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::LogIndex;
use keelfs_net::NodeId;
use std::time::Instant;
use tokio::time::timeout_at;

impl Leases {
    /// Announce the entries up to `committed` that all leaseholders have heard, and return the last of them. A follower
    /// calls this too, but its `committed` contains only what the leader has announced already.
    pub fn announce(&self, committed: u64) -> u64 {
        self.table.lock().announce(committed, Instant::now())
    }

    /// Like [`Leases::announce`], but returns a log id, for a message to a follower.
    ///
    /// Only the term of `committed` is at hand. If the announced entry precedes the leader's term, its term is unknown,
    /// and a wrong term would make the follower delete a good entry. The result is then `None`.
    ///
    /// That case arises only if a broken clock keeps a lease of an earlier term alive. Otherwise those leases have
    /// ended before the election, and a new leaseholder counts as having heard the leader's whole log.
    pub fn announced_id(&self, committed: Option<LogId>) -> Option<LogId> {
        let committed = committed?;
        let mut table = self.table.lock();
        let announced = table.announce(committed.index, Instant::now());
        let is_term_known = announced >= committed.index || announced >= table.touches.first_of_term;
        is_term_known.then(|| LogId::new(committed.leader_id, announced))
    }

    /// Record that an append lets `node` apply the entries up to `index`, so that it needs no separate announcement.
    pub fn mark_told(&self, node: NodeId, index: u64) {
        self.table.lock().mark_told(node, index);
    }

    /// Wait until the entry `index` may be applied. Returns the last entry up to `committed` that may be applied.
    pub async fn wait_announced(&self, index: u64, committed: u64) -> u64 {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            let announced = self.announce(committed);
            if announced >= index {
                return announced;
            }
            self.wait_for_lease_end_or(changed.changed()).await;
        }
    }

    /// Wait for `event`, but only until a lease may have stopped holding entries back.
    async fn wait_for_lease_end_or<T>(&self, event: impl Future<Output = T>) {
        let end = {
            let table = self.table.lock();
            let now = Instant::now();
            let end_of_clients = table.clients.last_end().filter(|end| *end > now);
            table.leaseholders.ends(now).chain(end_of_clients).min()
        };
        let deadline = end.unwrap_or_else(|| Instant::now() + IDLE_TIME);
        let _ = timeout_at(deadline.into(), event).await;
    }

    /// The index that a node must have applied to answer a read: nobody has seen a later entry. `None`: this node is
    /// not a trusted leader, so a majority must confirm the index.
    pub fn read_index(&self) -> Option<LogIndex> {
        self.trust.promise()?;
        Some(LogIndex(self.table.lock().announced).max(self.published.applied()))
    }

    /// Record a report that has come with the node's response to an append. A report of another term is about the
    /// entries of another leader.
    pub fn record_report(&self, node: NodeId, report: &LeaseRequest) {
        if self.trust.leader().is_some_and(|leader| leader.term == report.term) {
            self.table.lock().leaseholders.record_heard(LeaseholderId { node, run: report.run }, report.heard);
            self.wake_waiters();
        }
    }
}

impl LeaseTable {
    fn announce(&mut self, committed: u64, now: Instant) -> u64 {
        // This node's own clients must have heard the entries too.
        let heard_here = if self.clients.any_has_lease(now) { self.heard(now) } else { committed };
        let announced = if bugs::is_enabled(Bug::AnnouncedUnheard) {
            committed
        } else {
            self.leaseholders.heard_by_all(committed, now).min(heard_here)
        };
        self.announced = self.announced.max(announced);
        announced
    }
}
