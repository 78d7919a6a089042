//! The two tasks that send the messages of leases.
//!
//! On a follower that serves reads, [`Leases::keep_lease`] asks the leader for a lease, and renews it. Each of its
//! requests is also a report. On the leader, [`Leases::send_announcements`] tells the leaseholders at once which
//! entries are announced, because their reads wait for the entries.

use super::table::{LeaseTable, NodeLease};
use super::{IDLE_TIME, Leases};
use crate::base::types::{AppendRequest, LeaderId, LogId, Vote};
use crate::peers::Peers;
use crate::peers::messages::{self, LEASE, LeaseAnswer, LeaseRequest};
use futures_util::FutureExt;
use keelfs_base::timing::{CLOCK_RATE_MARGIN, LEASE_RENEW_AFTER, LEASE_TIME};
use keelfs_net::{NodeId, Purpose};
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The pause after a leader has given no lease.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// How much the `run` grows with each returned lease. Any value but 0 would do.
const RUN_STEP: u64 = 1 << 32;

enum NextReport {
    Send(LeaderId, LeaseRequest),
    /// Send nothing for so long, unless something changes.
    Wait(Duration),
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestOutcome {
    Lease,
    NoLease,
}

struct Announcement {
    id: LogId,
    nodes: Vec<NodeId>,
}

impl Leases {
    /// `run` is the random number of this start of the process. It identifies the first lease.
    pub async fn keep_lease(&self, peers: &Peers, own: NodeId, run: u64) -> ! {
        self.table.lock().run = run;
        loop {
            // Subscribe before reading the table, so that no change is missed.
            let mut changed = self.changed.subscribe();
            match self.next_report(own) {
                NextReport::Send(leader, request) => self.send_report(peers, leader.node_id, &request).await,
                // Without a lease, new entries need no report.
                NextReport::Wait(wait) if !self.holds_lease() => {
                    drop(changed);
                    let _ = timeout(wait, self.lease_wanted.notified()).await;
                }
                // With a lease, any change of the table may make a report due.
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

    async fn send_report(&self, peers: &Peers, leader: NodeId, request: &LeaseRequest) {
        let sent = Instant::now();
        let response = match peers.address_of(leader) {
            Some(address) => peers.ask((leader, address), LEASE, request, LEASE_TIME).await.ok(),
            None => None,
        };
        let outcome = match response {
            Some((answer, body)) => {
                self.table.lock().cost.delay = messages::lease_delay(&body);
                self.store_answer(request, answer, sent)
            }
            None => RequestOutcome::NoLease,
        };
        let wanted_lease = !request.ends;
        if wanted_lease && outcome == RequestOutcome::NoLease {
            sleep(RETRY_AFTER).await;
        }
    }

    pub(crate) fn holds_lease(&self) -> bool {
        self.table.lock().lease.is_some_and(|lease| lease.until > Instant::now())
    }

    /// Nodes without a lease learn of announced entries with the next append.
    pub async fn send_announcements(&self, peers: &Peers, own: NodeId) -> ! {
        loop {
            self.announcement_wanted.notified().await;
            if let Some(Announcement { id, nodes }) = self.prepare_announcement(own)
                && !nodes.is_empty()
            {
                // Let the tasks that reply to proposers run first: their clients are certainly waiting, whereas a
                // follower may have no read waiting.
                tokio::task::yield_now().await;
                for node in nodes {
                    announce(peers, node, id);
                }
            }
        }
    }

    /// Decide whether this node must send a request to its leader now. The table is updated as if the returned request
    /// were sent already.
    fn next_report(&self, own: NodeId) -> NextReport {
        let leader = self.trust.leader().filter(|leader| leader.node_id != own);
        let Some(leader) = leader else { return NextReport::Wait(LEASE_RENEW_AFTER) };
        let mut table = self.table.lock();
        let now = Instant::now();

        if !table.needs_lease(now) {
            return match table.lease {
                Some(_) => NextReport::Send(leader, table.return_lease(leader.term)),
                None => NextReport::Wait(IDLE_TIME),
            };
        }

        // Until an entry of this leader has arrived, the log may end with entries that the leader will replace. So
        // nothing is reported as heard.
        let heard = match table.touches.received {
            Some(received) if received.term == leader.term => table.heard(now),
            _ => 0,
        };
        let due = table.request_due(leader.term, heard, now);
        if now < due {
            NextReport::Wait(due - now)
        } else {
            NextReport::Send(leader, table.prepare_report(leader.term, heard))
        }
    }

    /// The report that the response to an append carries. `None`: this node has no lease in the term of its last entry.
    pub fn carried_report(&self) -> Option<LeaseRequest> {
        let mut table = self.table.lock();
        let now = Instant::now();
        table.report_by = None;
        let term = table.lease?.term;
        if table.touches.received?.term != term {
            return None;
        }
        let heard = table.heard(now);
        table.delivered = heard;
        Some(table.prepare_report(term, heard))
    }

    fn store_answer(&self, request: &LeaseRequest, answer: LeaseAnswer, sent: Instant) -> RequestOutcome {
        // The lease must end on this node before it ends on the leader. So it counts from the sending of the request,
        // and is shortened by a margin for clocks that run at different rates.
        let until = sent + Duration::from_micros(answer.micros).mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut table = self.table.lock();
        let now = Instant::now();
        // An answered report is not repeated, even if the answer gives no lease. If a carried report has raised
        // `delivered` meanwhile, this lowers it again, which costs at most a needless report.
        table.delivered = request.heard;
        // A leader of another term has ignored the report in the request, so its lease must not be used.
        let is_same_term = answer.term == request.term;
        let has_time_left = answer.micros > 0 && until > now;
        let outcome = if is_same_term && has_time_left { RequestOutcome::Lease } else { RequestOutcome::NoLease };
        if outcome == RequestOutcome::Lease {
            // If the former lease is still valid, the leader has waited for this node without a gap. So the `first` of
            // the former lease stays.
            let held = self.valid_lease(&table, now).filter(|lease| lease.term == request.term);
            let first = held.map_or(answer.first, |lease| lease.first);
            table.lease = Some(NodeLease { term: answer.term, first, since: sent, until });
        }
        drop(table);
        self.wake_waiters();
        outcome
    }

    /// The nodes are marked as told, so the caller must tell them. `None`: this node does not lead, or has announced no
    /// entry of its own term.
    fn prepare_announcement(&self, own: NodeId) -> Option<Announcement> {
        let leader = self.trust.leader().filter(|leader| leader.node_id == own)?;
        let mut table = self.table.lock();
        let announced = table.announced;
        // The result names the entry by its index and this leader's id. That is right only for an entry of this term.
        let is_last_entry_own = table.touches.received?.term == leader.term;
        let is_announced_entry_own = is_last_entry_own && announced >= table.touches.first_of_term;
        if !is_announced_entry_own {
            return None;
        }
        let mut nodes: Vec<_> = table.leaseholders.nodes(Instant::now()).collect();
        nodes.retain(|node| table.mark_told(*node, announced));
        Some(Announcement { id: LogId::new(leader, announced), nodes })
    }
}

impl LeaseTable {
    /// A lease delays changes, so this node keeps one only for reads that are worth that cost, or for the leases of its
    /// clients.
    fn needs_lease(&self, now: Instant) -> bool {
        let has_readers = self.last_read.is_some_and(|last| now < last + IDLE_TIME) && !self.is_stopping;
        (has_readers && !self.cost.is_too_high()) || self.clients.any_has_lease(now)
    }

    fn return_lease(&mut self, term: u64) -> LeaseRequest {
        self.lease = None;
        let request = LeaseRequest { run: self.run, term, heard: 0, ends: true };
        // If this request is delayed, it could arrive after this node has got its next lease, and end that one. So each
        // lease gets another `run`.
        self.run = self.run.wrapping_add(RUN_STEP);
        request
    }

    fn request_due(&self, term: u64, heard: u64, now: Instant) -> Instant {
        let Some(lease) = self.lease.filter(|lease| lease.term == term) else { return now };
        let renewal_due = lease.since + LEASE_RENEW_AFTER;
        let has_new_entries = heard > self.delivered;
        let report_due = self.report_by.unwrap_or(now);
        if has_new_entries { renewal_due.min(report_due) } else { renewal_due }
    }

    /// The leader may announce the entries up to `heard` as soon as the report is sent. So `reported` is raised now,
    /// which makes reads on this node wait for these entries.
    fn prepare_report(&mut self, term: u64, heard: u64) -> LeaseRequest {
        self.reported = self.reported.max(heard);
        LeaseRequest { run: self.run, term, heard, ends: false }
    }
}

/// Tell a follower that it may apply the entries up to `id`.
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
