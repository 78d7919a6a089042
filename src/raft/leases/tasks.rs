//! The messages of leases: a node with readers asks the leader for a lease and reports what it has heard; a leader
//! tells the others that entries are committed, if it has withheld that so far.

use super::{IDLE_TIME, LEASE, Lease, Leases, RENEW_AFTER};
use crate::net::{NodeId, Purpose};
use crate::raft::base::types::{AppendRequest, LeaderId, LogId, Vote};
use crate::raft::peers::Peers;
use crate::raft::peers::messages::{self, LEASE as KIND, LeaseAnswer, LeaseRequest};
use std::convert::Infallible;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// The pause after a leader has given no lease.
const RETRY_AFTER: Duration = Duration::from_millis(50);
/// The part of a lease that its holder does not use, because two clocks may run at different rates.
const MARGIN: f64 = 0.1;

impl Leases {
    /// While this node has readers, hold a lease of the leader. `run` identifies this run of the process.
    pub async fn hold(&self, peers: &Peers, own: NodeId, mut run: u64) -> Infallible {
        let mut changed = self.changed.subscribe();
        loop {
            changed.mark_unchanged();
            match self.to_report(own, run) {
                Ok((leader, request)) => {
                    let sent = Instant::now();
                    let answer = match peers.addresses().get(&leader.node_id) {
                        Some(address) => peers.ask((leader.node_id, *address), KIND, &request, LEASE).await.ok(),
                        None => None,
                    };
                    // A request that ends a lease may arrive late, and must not end the next one.
                    run = run.wrapping_add(u64::from(request.ends) << 32);
                    let answer = answer.map(|(answer, _)| answer);
                    if !self.take(&request, answer, sent) && !request.ends {
                        sleep(RETRY_AFTER).await;
                    }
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

    /// As leader, tell the others how far they may apply. openraft sends each commit index only once.
    pub async fn send_announcements(&self, peers: &Peers, own: NodeId) -> Infallible {
        let mut changed = self.changed.subscribe();
        let mut last_sent = 0;
        loop {
            changed.mark_unchanged();
            match self.to_announce(own, last_sent) {
                Some(id) => {
                    last_sent = id.index;
                    broadcast(peers, id);
                }
                None => self.next_end_or(changed.changed()).await,
            }
        }
    }

    /// What this node has to report to its leader now. `Err`: nothing for so long, unless something changes.
    fn to_report(&self, own: NodeId, run: u64) -> Result<(LeaderId, LeaseRequest), Duration> {
        let leader = self.trust.leader().filter(|leader| leader.node_id != own && self.is_enabled());
        let leader = leader.ok_or(RENEW_AFTER)?;
        let (mut state, now) = (self.state.lock(), Instant::now());
        let is_read = state.last_read.is_some_and(|last| now < last + IDLE_TIME) && !state.is_stopping;
        let request = LeaseRequest { run, term: leader.term, heard: 0, ends: false };
        if !is_read && !state.clients.any(now) {
            return match state.lease.take() {
                Some(_) => Ok((leader, LeaseRequest { ends: true, ..request })),
                None => Err(IDLE_TIME),
            };
        }
        let heard = match state.touches.received {
            Some(received) if received.term == leader.term => state.heard(now),
            _ => 0,
        };
        let renewal = state.lease.filter(|lease| lease.term == leader.term).map(|lease| lease.since + RENEW_AFTER);
        match renewal.filter(|renewal| now < *renewal && heard <= state.confirmed) {
            Some(renewal) => Err(renewal - now),
            None => {
                // Before the report is sent: from now on, answers wait for these entries.
                state.reported = state.reported.max(heard);
                Ok((leader, LeaseRequest { heard, ..request }))
            }
        }
    }

    /// The leader has answered a request that was sent at this time, or has not. Returns whether it gives a lease.
    fn take(&self, request: &LeaseRequest, answer: Option<LeaseAnswer>, sent: Instant) -> bool {
        let Some(answer) = answer else { return false };
        let until = sent + Duration::from_micros(answer.micros).mul_f64(1.0 - MARGIN);
        let (mut state, now) = (self.state.lock(), Instant::now());
        state.confirmed = request.heard;
        let is_given = answer.micros > 0 && answer.term == request.term && until > now;
        if is_given {
            let held = self.valid_lease(&state, now).filter(|lease| lease.term == request.term);
            let first = held.map_or(answer.first, |lease| lease.first);
            state.lease = Some(Lease { term: answer.term, first, since: sent, until });
        }
        drop(state);
        self.changed.send_replace(());
        is_given
    }

    /// The last entry that this leader has withheld from the others, and that they may apply now.
    fn to_announce(&self, own: NodeId, last_sent: u64) -> Option<LogId> {
        let leader = self.trust.leader();
        let mut state = self.state.lock();
        let Some(leader) = leader.filter(|leader| leader.node_id == own) else {
            state.withheld = 0;
            return None;
        };
        let withheld = state.withheld;
        let announced = state.announce(withheld, Instant::now());
        if announced >= withheld {
            state.withheld = 0;
        }
        (withheld > 0 && announced > last_sent && announced >= state.touches.term_began)
            .then(|| LogId::new(leader, announced))
    }
}

fn broadcast(peers: &Peers, id: LogId) {
    let vote = Vote { leader_id: id.leader_id, committed: true };
    let request = AppendRequest { vote, prev_log_id: Some(id), leader_commit: Some(id), entries: Vec::new() };
    let Ok(message) = messages::append_message(&request) else { return };
    for (node, address) in peers.others() {
        let (link, message) = (peers.link(node, address, Purpose::Control), message.clone());
        tokio::spawn(async move { link.call(message, Instant::now() + LEASE).await });
    }
}
