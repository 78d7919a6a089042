//! The two tasks that send the messages of leases.
//!
//! * On a follower with readers, [`Leases::hold`] asks the leader for a lease, and renews it. Each request is also a
//!   *report* of the last entry that the follower has heard.
//! * On the leader, [`Leases::send_announcements`] tells such followers at once which entries they may apply, because
//!   their readers wait for that.

use super::{CARRIED_REPORTS_FORMAT, IDLE_TIME, LeaseTable, Leases, NodeLease};
use crate::base::types::{AppendRequest, LeaderId, LogId, Vote};
use crate::peers::Peers;
use crate::peers::messages::{self, LEASE, LeaseAnswer, LeaseRequest};
use futures_util::FutureExt;
use keelfs_base::timing::{CLOCK_RATE_MARGIN, LEASE_RENEW_AFTER, LEASE_TIME};
use keelfs_net::{NodeId, Purpose};
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The pause after a leader has given no lease.
const RETRY_AFTER: Duration = Duration::from_millis(50);

/// What [`Leases::hold`] does next.
enum NextReport {
    /// Send this request to this leader.
    Send(LeaderId, LeaseRequest),
    /// Send nothing for so long, unless something changes.
    Wait(Duration),
}

impl Leases {
    /// While this node has readers, hold a lease of the leader. `run` identifies this run of the process.
    pub async fn hold(&self, peers: &Peers, own: NodeId, run: u64) -> Infallible {
        self.table.lock().run = run;
        loop {
            let mut changed = self.changed.subscribe();
            match self.next_report(own) {
                NextReport::Send(leader, request) => self.send_report(peers, leader.node_id, &request).await,
                // Without a lease, new entries need no report. Only a reader ends the wait.
                NextReport::Wait(wait) if !self.holds_lease() => {
                    drop(changed);
                    let _ = timeout(wait, self.lease_wanted.notified()).await;
                }
                NextReport::Wait(wait) => {
                    let event = async {
                        tokio::select! {
                            _ = changed.changed() => {}
                            () = self.lease_wanted.notified() => {}
                        }
                    };
                    let _ = timeout(wait, event).await;
                }
            }
        }
    }

    /// Send a request to the leader, and store the lease that it gives. Pauses if a lease was wanted and not given.
    async fn send_report(&self, peers: &Peers, leader: NodeId, request: &LeaseRequest) {
        let sent = Instant::now();
        let response = match peers.address_of(leader) {
            Some(address) => peers.ask((leader, address), LEASE, request, LEASE_TIME).await.ok(),
            None => None,
        };
        let is_given = match response {
            Some((answer, _)) => self.store_answer(request, answer, sent),
            None => false,
        };
        if !is_given && !request.ends {
            sleep(RETRY_AFTER).await;
        }
    }

    /// Whether another node has given this one a lease that has not ended.
    pub(crate) fn holds_lease(&self) -> bool {
        self.table.lock().lease.is_some_and(|lease| lease.until > Instant::now())
    }

    /// As leader, tell the nodes with a lease how far they may apply. The others learn it with the next request.
    pub async fn send_announcements(&self, peers: &Peers, own: NodeId) -> Infallible {
        loop {
            self.announcement_wanted.notified().await;
            if let Some((id, nodes)) = self.to_announce(own).filter(|(_, nodes)| !nodes.is_empty()) {
                // The replies to proposers go first: their clients are waiting, and readers may not be.
                tokio::task::yield_now().await;
                for node in nodes {
                    announce(peers, node, id);
                }
            }
        }
    }

    /// Whether this node must send a request to its leader now: to get, renew or return its lease, or to report
    /// entries.
    fn next_report(&self, own: NodeId) -> NextReport {
        let leader = self.trust.leader().filter(|leader| leader.node_id != own && self.is_enabled());
        let Some(leader) = leader else { return NextReport::Wait(LEASE_RENEW_AFTER) };
        let mut table = self.table.lock();
        let now = Instant::now();

        // A node without readers and clients returns its lease.
        let has_readers = table.last_read.is_some_and(|last| now < last + IDLE_TIME) && !table.is_stopping;
        if !has_readers && !table.clients.any(now) {
            if table.lease.is_none() {
                return NextReport::Wait(IDLE_TIME);
            }
            table.lease = None;
            let request = LeaseRequest { run: table.run, term: leader.term, heard: 0, ends: true };
            // This request may arrive late, and must not end the next lease. So that lease gets another `run`.
            table.run = table.run.wrapping_add(1 << 32);
            return NextReport::Send(leader, request);
        }

        let heard = match table.touches.received {
            Some(received) if received.term == leader.term => table.heard(now),
            _ => 0,
        };
        // In these times, `None` means "now": it is less than any other time.
        let lease_of_leader = table.lease.filter(|lease| lease.term == leader.term);
        let renewal = lease_of_leader.map(|lease| lease.since + LEASE_RENEW_AFTER);
        let has_news = heard > table.confirmed;
        let due = if has_news { renewal.min(table.report_by) } else { renewal };
        match due {
            Some(due) if now < due => NextReport::Wait(due - now),
            _ => NextReport::Send(leader, table.report(leader.term, heard)),
        }
    }

    /// The report that the response to an append carries, which saves a separate request. If the response is lost,
    /// changes wait for the next renewal of the lease.
    pub fn carried_report(&self) -> Option<LeaseRequest> {
        let mut table = self.table.lock();
        let now = Instant::now();
        table.report_by = None;
        let term = table.lease?.term;
        if table.touches.received?.term != term || self.published.state().format() < CARRIED_REPORTS_FORMAT {
            return None;
        }
        let heard = table.heard(now);
        table.confirmed = heard;
        Some(table.report(term, heard))
    }

    /// Store the leader's answer to a request that was sent at the time `sent`. Returns whether the answer gives a
    /// lease.
    fn store_answer(&self, request: &LeaseRequest, answer: LeaseAnswer, sent: Instant) -> bool {
        // The lease counts from before the leader got the request, and is shortened, so it ends here before it ends
        // there.
        let until = sent + Duration::from_micros(answer.micros).mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut table = self.table.lock();
        let now = Instant::now();
        table.confirmed = request.heard;
        let is_given = answer.micros > 0 && answer.term == request.term && until > now;
        if is_given {
            // A lease that is extended without a gap keeps its first entry.
            let held = self.valid_lease(&table, now).filter(|lease| lease.term == request.term);
            let first = held.map_or(answer.first, |lease| lease.first);
            table.lease = Some(NodeLease { term: answer.term, first, since: sent, until });
        }
        drop(table);
        self.note_change();
        is_given
    }

    /// The last entry that may be applied, and the nodes with a lease that do not know it yet. They now count as told.
    fn to_announce(&self, own: NodeId) -> Option<(LogId, Vec<NodeId>)> {
        let leader = self.trust.leader().filter(|leader| leader.node_id == own)?;
        let mut table = self.table.lock();
        let announced = table.announced;
        // The log id is built from the leader's id, which is right only for the entries of its own term.
        if table.touches.received?.term != leader.term || announced < table.touches.term_began {
            return None;
        }
        let mut nodes: Vec<_> = table.holders.nodes(Instant::now()).collect();
        nodes.retain(|node| table.tell(*node, announced));
        Some((LogId::new(leader, announced), nodes))
    }
}

impl LeaseTable {
    /// Build a report that is about to be sent. From now on, local answers wait for the entries up to `heard`.
    fn report(&mut self, term: u64, heard: u64) -> LeaseRequest {
        self.reported = self.reported.max(heard);
        LeaseRequest { run: self.run, term, heard, ends: false }
    }
}

/// Tell a follower that it may apply the entries up to `id`, with an AppendEntries request that has no entries.
fn announce(peers: &Peers, node: NodeId, id: LogId) {
    let vote = Vote { leader_id: id.leader_id, committed: true };
    let request = AppendRequest { vote, prev_log_id: Some(id), leader_commit: Some(id), entries: Vec::new() };
    let Ok(message) = messages::append_message(&request) else { return };
    let Some(address) = peers.address_of(node) else { return };
    let link = peers.link(node, address, Purpose::Control);
    // Nobody needs the response. So try to send at once, and spawn a task only if the connection is not ready.
    let mut sending = Box::pin(async move { drop(link.start(message, Instant::now() + LEASE_TIME).await) });
    let is_done = sending.as_mut().now_or_never().is_some();
    if !is_done {
        tokio::spawn(sending);
    }
}
