//! The messages of leases: a node with readers asks the leader for a lease and reports what it has heard; a leader
//! tells such nodes at once that entries are committed, because their readers wait for that.

use super::{CARRIED_REPORTS_FORMAT, IDLE_TIME, LeaseTable, Leases, NodeLease};
use crate::base::types::{AppendRequest, LeaderId, LogId, Vote};
use crate::peers::Peers;
use crate::peers::messages::{self, LEASE as KIND, LeaseAnswer, LeaseRequest};
use futures_util::FutureExt;
use keelfs_base::timing::{CLOCK_RATE_MARGIN, LEASE_RENEW_AFTER, LEASE_TIME};
use keelfs_net::{NodeId, Purpose};
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The pause after a leader has given no lease.
const RETRY_AFTER: Duration = Duration::from_millis(50);

impl Leases {
    /// While this node has readers, hold a lease of the leader. `run` identifies this run of the process.
    pub async fn hold(&self, peers: &Peers, own: NodeId, run: u64) -> Infallible {
        self.table.lock().run = run;
        loop {
            let mut changed = self.changed.subscribe();
            match self.to_report(own) {
                Ok((leader, request)) => {
                    let sent = Instant::now();
                    let answer = match peers.address_of(leader.node_id) {
                        Some(address) => peers.ask((leader.node_id, address), KIND, &request, LEASE_TIME).await.ok(),
                        None => None,
                    };
                    let answer = answer.map(|(answer, _)| answer);
                    if !self.take(&request, answer, sent) && !request.ends {
                        sleep(RETRY_AFTER).await;
                    }
                }
                // Without a lease, there is nothing to report of an entry.
                Err(wait) if !self.holds_lease() => {
                    drop(changed);
                    let _ = timeout(wait, self.wanted.notified()).await;
                }
                Err(wait) => {
                    let event = async {
                        tokio::select! {
                            _ = changed.changed() => {}
                            () = self.wanted.notified() => {}
                        }
                    };
                    let _ = timeout(wait, event).await;
                }
            }
        }
    }

    /// Whether another node has given this one a lease that has not ended.
    pub(crate) fn holds_lease(&self) -> bool {
        self.table.lock().lease.is_some_and(|lease| lease.until > Instant::now())
    }

    /// As leader, tell the nodes with a lease how far they may apply. The others learn it with the next request.
    pub async fn send_announcements(&self, peers: &Peers, own: NodeId) -> Infallible {
        loop {
            self.announcing.notified().await;
            if let Some((id, nodes)) = self.to_announce(own).filter(|(_, nodes)| !nodes.is_empty()) {
                // The replies go first: their clients are waiting, and readers may not be.
                tokio::task::yield_now().await;
                nodes.into_iter().for_each(|node| announce(peers, node, id));
            }
        }
    }

    /// What this node has to report to its leader now. `Err`: nothing for so long, unless something changes.
    fn to_report(&self, own: NodeId) -> Result<(LeaderId, LeaseRequest), Duration> {
        let leader = self.trust.leader().filter(|leader| leader.node_id != own && self.is_enabled());
        let leader = leader.ok_or(LEASE_RENEW_AFTER)?;
        let (mut table, now) = (self.table.lock(), Instant::now());
        let is_read = table.last_read.is_some_and(|last| now < last + IDLE_TIME) && !table.is_stopping;
        if !is_read && !table.clients.any(now) {
            table.lease.take().ok_or(IDLE_TIME)?;
            let request = LeaseRequest { run: table.run, term: leader.term, heard: 0, ends: true };
            // It may arrive late, and must not end the next lease.
            table.run = table.run.wrapping_add(1 << 32);
            return Ok((leader, request));
        }
        let heard = match table.touches.received {
            Some(received) if received.term == leader.term => table.heard(now),
            _ => 0,
        };
        let renewal =
            table.lease.filter(|lease| lease.term == leader.term).map(|lease| lease.since + LEASE_RENEW_AFTER);
        let due = if heard > table.confirmed { renewal.min(table.report_by) } else { renewal };
        match due.filter(|due| now < *due) {
            Some(due) => Err(due - now),
            None => Ok((leader, table.report(leader.term, heard))),
        }
    }

    /// What the response to an append reports, in place of a request of its own. If the response is lost, changes wait
    /// for the next renewal of the lease.
    pub fn carried_report(&self) -> Option<LeaseRequest> {
        let (mut table, now) = (self.table.lock(), Instant::now());
        table.report_by.take();
        let term = table.lease?.term;
        if table.touches.received?.term != term || self.published.state().format() < CARRIED_REPORTS_FORMAT {
            return None;
        }
        table.confirmed = table.heard(now);
        let heard = table.confirmed;
        Some(table.report(term, heard))
    }

    /// The leader has answered a request that was sent at this time, or has not. Returns whether it gives a lease.
    fn take(&self, request: &LeaseRequest, answer: Option<LeaseAnswer>, sent: Instant) -> bool {
        let Some(answer) = answer else { return false };
        let until = sent + Duration::from_micros(answer.micros).mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let (mut table, now) = (self.table.lock(), Instant::now());
        table.confirmed = request.heard;
        let is_given = answer.micros > 0 && answer.term == request.term && until > now;
        if is_given {
            let held = self.valid_lease(&table, now).filter(|lease| lease.term == request.term);
            let first = held.map_or(answer.first, |lease| lease.first);
            table.lease = Some(NodeLease { term: answer.term, first, since: sent, until });
        }
        drop(table);
        self.note_change();
        is_given
    }

    /// The last entry that may be applied, and the nodes with a lease that do not know it yet.
    fn to_announce(&self, own: NodeId) -> Option<(LogId, Vec<NodeId>)> {
        let leader = self.trust.leader().filter(|leader| leader.node_id == own)?;
        let mut table = self.table.lock();
        let announced = table.announced;
        // Only the entries of this term have the leader's id.
        if table.touches.received?.term != leader.term || announced < table.touches.term_began {
            return None;
        }
        let mut nodes: Vec<_> = table.holders.nodes(Instant::now()).collect();
        nodes.retain(|node| table.tell(*node, announced));
        Some((LogId::new(leader, announced), nodes))
    }
}

impl LeaseTable {
    /// A report that is about to be sent. From now on, answers wait for these entries.
    fn report(&mut self, term: u64, heard: u64) -> LeaseRequest {
        self.reported = self.reported.max(heard);
        LeaseRequest { run: self.run, term, heard, ends: false }
    }
}

fn announce(peers: &Peers, node: NodeId, id: LogId) {
    let vote = Vote { leader_id: id.leader_id, committed: true };
    let request = AppendRequest { vote, prev_log_id: Some(id), leader_commit: Some(id), entries: Vec::new() };
    let (Ok(message), Some(address)) = (messages::append_message(&request), peers.address_of(node)) else { return };
    let link = peers.link(node, address, Purpose::Control);
    // Nobody needs the response, so only a connection that is not ready needs a task.
    let mut sending = Box::pin(async move { drop(link.start(message, Instant::now() + LEASE_TIME).await) });
    if sending.as_mut().now_or_never().is_none() {
        tokio::spawn(sending);
    }
}
