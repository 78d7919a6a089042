//! The two tasks that send the messages of leases. A lease lets a follower answer reads without asking the leader.
//!
//! So that these answers are never stale, a new entry becomes visible in three steps:
//!
//! 1. Each follower with a lease *hears* the entry: the follower and its clients stop giving answers that the entry
//!    outdates.
//! 2. The follower *reports* that to the leader.
//! 3. When the entry is committed and all have reported it, the leader *announces* it: all nodes may now apply it.
//!
//! On a follower that serves reads, [`Leases::keep_lease`] asks the leader for a lease, and renews it. Each of its
//! requests is also a report. On the leader, [`Leases::send_announcements`] tells the followers with a lease at once
//! which entries are announced, because reads on those followers wait for the entries.
//!
//! A follower must respond to each append anyway, so that response can *carry* the report ([`Leases::carried_report`]).
//! The follower sends a separate request only if the response is not ready soon enough.
//!
//! Both tasks keep their data in the *table* ([`LeaseTable`]). Arriving entries and readers change the table too. For
//! example, `touches` in the table has the entries that have arrived, and the answers that they *touch*, or outdate.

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
/// Each lease of this node has a number, its `run`. After a lease is returned, the next lease gets a number that is
/// higher by this step. Any value but 0 would do.
const RUN_STEP: u64 = 1 << 32;

/// What [`Leases::keep_lease`] does next.
enum NextReport {
    /// Send this request to this leader.
    Send(LeaderId, LeaseRequest),
    /// Send nothing for so long, unless something changes.
    Wait(Duration),
}

/// What a request to the leader has brought.
#[derive(Clone, Copy, PartialEq, Eq)]
enum RequestOutcome {
    Lease,
    NoLease,
}

/// The last announced entry, and the nodes with a lease that must be told of it.
struct Announcement {
    id: LogId,
    nodes: Vec<NodeId>,
}

impl Leases {
    /// As a follower, keep a lease from the leader for as long as this node serves reads. `run` is the random number of
    /// this start of the process. It identifies the first lease.
    pub async fn keep_lease(&self, peers: &Peers, own: NodeId, run: u64) -> ! {
        self.table.lock().run = run;
        loop {
            // Subscribe before reading the table, so that no change is missed.
            let mut changed = self.changed.subscribe();
            match self.next_report(own) {
                NextReport::Send(leader, request) => self.send_report(peers, leader.node_id, &request).await,
                // Without a lease, new entries need no report. So changes of the table are ignored, and only a reader
                // that wants a lease ends the wait.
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

    /// Send a request to the leader, and store the lease that it gives. Pauses if a lease was wanted and not given.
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

    /// Whether another node has given this one a lease that has not ended.
    pub(crate) fn holds_lease(&self) -> bool {
        self.table.lock().lease.is_some_and(|lease| lease.until > Instant::now())
    }

    /// As leader, tell the nodes with a lease up to which entry they may apply. The other nodes learn that with the
    /// next append.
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

    /// Decide whether this node must send a request to its leader now: to get, renew or return its lease, or to report
    /// entries. The table is updated as if the returned request were sent already.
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

    /// The report that the response to an append carries, which saves a separate request. `None`: this node has no
    /// lease in the term of its last entry.
    ///
    /// The report counts as *delivered*, which means that it is not repeated. If the response is lost, the leader's
    /// changes wait for the next renewal.
    pub fn carried_report(&self) -> Option<LeaseRequest> {
        let mut table = self.table.lock();
        let now = Instant::now();
        // `report_by` holds a separate request back until this response, which is being sent now.
        table.report_by = None;
        let term = table.lease?.term;
        if table.touches.received?.term != term {
            return None;
        }
        let heard = table.heard(now);
        table.delivered = heard;
        Some(table.prepare_report(term, heard))
    }

    /// Store the leader's answer to a request that was sent at the time `sent`.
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
            // While this node had no lease, the leader announced entries without waiting for its reports. So under a
            // new lease, this node serves reads only after applying `answer.first`, the end of the leader's log. If the
            // former lease is still valid, there was no such gap, and the `first` of the former lease stays.
            let held = self.valid_lease(&table, now).filter(|lease| lease.term == request.term);
            let first = held.map_or(answer.first, |lease| lease.first);
            table.lease = Some(NodeLease { term: answer.term, first, since: sent, until });
        }
        drop(table);
        self.wake_waiters();
        outcome
    }

    /// As leader: what to announce, and to whom. The nodes are marked as told, so the caller must tell them. `None`:
    /// this node does not lead, or has announced no entry of its own term.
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
    /// A lease delays changes, so this node keeps one only in two cases. Either the node serves reads that are worth
    /// that cost. Or it has given leases to clients, which are valid only while the node has a lease itself.
    fn needs_lease(&self, now: Instant) -> bool {
        let has_readers = self.last_read.is_some_and(|last| now < last + IDLE_TIME) && !self.is_stopping;
        (has_readers && !self.cost.is_too_high()) || self.clients.any_has_lease(now)
    }

    /// Give up this node's lease. Returns the request that tells the leader.
    fn return_lease(&mut self, term: u64) -> LeaseRequest {
        self.lease = None;
        let request = LeaseRequest { run: self.run, term, heard: 0, ends: true };
        // The leader identifies a lease by the node and its `run`. If this request is delayed, it could arrive after
        // this node has got its next lease, and end that one. So each lease gets another `run`, as after a restart.
        self.run = self.run.wrapping_add(RUN_STEP);
        request
    }

    /// When the next request to the leader of `term` must be sent, if this node has heard the entries up to `heard`.
    fn request_due(&self, term: u64, heard: u64, now: Instant) -> Instant {
        let Some(lease) = self.lease.filter(|lease| lease.term == term) else { return now };
        let renewal_due = lease.since + LEASE_RENEW_AFTER;
        let has_new_entries = heard > self.delivered;
        // Until `report_by`, the response to an append may still carry the report.
        let report_due = self.report_by.unwrap_or(now);
        if has_new_entries { renewal_due.min(report_due) } else { renewal_due }
    }

    /// Build a report that is about to be sent. The leader may then announce the entries up to `heard` at any moment,
    /// and other nodes may serve their effects. So `reported` is raised now: a read on this node waits for the reported
    /// entries that touch its answer.
    fn prepare_report(&mut self, term: u64, heard: u64) -> LeaseRequest {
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
