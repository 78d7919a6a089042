//! When a leader is trusted, and when a node may vote.
//!
//! A voter that gets a request from its leader votes for no other node for a fixed time, the *voter lease*. Suppose
//! that the leader sends a round of heartbeats, and a majority responds. Then no other leader can be elected for one
//! voter lease, counted from when the round was sent. During that time the leader is *trusted*: it may answer reads and
//! give leases without asking anybody. Each such answer or lease is a *promise* that there is no other leader until the
//! trust ends.
//!
//! openraft makes a follower observe its voter lease, also across a restart. That leaves four ways in which a second
//! leader could be elected while promises last. This module closes them:
//!
//! * **A leader steps down.** It has no voter lease of its own, so it could vote for another node at once. It could
//!   also campaign, and its followers would end their voter lease by voting for it: that lease only excludes other
//!   nodes (openraft, `handle_vote_req`). So a node neither votes nor campaigns before its promises have ended.
//! * **A leader restarts**, and has forgotten what it has promised. So each restarted voter waits for one voter lease.
//! * **A request for votes is delayed.** A leader can *hand over*: it ends its promises early, and tells the voters so.
//!   The successor then marks its request for votes as a transfer, which lets the voters ignore their voter lease.
//!
//!   Suppose that node 1 hands over to node 2, whose request is delayed, and node 3 is elected instead. The late
//!   request must not break the voter lease that now protects node 3, but its mark does not name node 1. So each voter
//!   remembers which leader has handed over, and honors the mark only while it still follows that leader.
//! * **A sole voter elects itself** at once, without a request that anybody could refuse (openraft,
//!   `ElectionDeadline`). But promises may still last: those of a leader that has just made this node the only voter,
//!   or the node's own from before a restart. So a node waits as long before it votes for itself as before it votes for
//!   any other node. Cost: when the only node is replaced, changes wait for one voter lease.

use crate::base::types::{LeaderId, SharedMetrics, Types, Vote};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::CLOCK_RATE_MARGIN;
use keelfs_base::uptime::Awake;
use openraft::{Instant as _, RaftMetrics};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

pub struct Trust {
    voter_lease: Duration,
    metrics: SharedMetrics,
    obligations: Mutex<Obligations>,
    awake: Awake,
}

/// What binds this node: its promises as a leader, and its voter lease as a follower.
#[derive(Default)]
struct Obligations {
    /// This applies to campaigning too.
    no_vote_before: Option<Instant>,
    /// The term in which this node gives no more promises, because it prepares to hand over.
    stopped_promising: Option<LeaderId>,
    /// The last leader, this node or another, that has ended its promises and transferred leadership.
    handed_over: Option<LeaderId>,
    /// The newest leader that has sent this node a request, and when its last one arrived.
    last_request: Option<(LeaderId, Instant)>,
}

/// This node leads, and nobody else can be elected before `until`.
#[derive(Clone, Copy, Debug)]
pub struct Promise {
    pub id: LeaderId,
    pub until: Instant,
}

impl Trust {
    /// `vote_delay` is one voter lease after a restart, and `None` if the node has never voted.
    pub fn new(voter_lease: Duration, vote_delay: Option<Duration>, metrics: SharedMetrics) -> Trust {
        let vote_delay = vote_delay.filter(|_| !bugs::is_enabled(Bug::VoteAfterRestart));
        let no_vote_before = vote_delay.map(|time| Instant::now() + time);
        let obligations = Mutex::new(Obligations { no_vote_before, ..Obligations::default() });
        Trust { voter_lease, metrics, obligations, awake: Awake::new() }
    }

    /// Promise that no other node is elected before [`Promise::until`], which keeps this node from voting until then.
    ///
    /// That is possible only on a trusted leader that has applied an entry of its own term. Its state then contains
    /// everything that earlier leaders have shown to anybody.
    pub fn promise(&self) -> Option<Promise> {
        let (id, sent) = self.metrics.read(last_acknowledged_round)?;
        // The trust is shorter than the voter lease, because the voters' clocks may run faster than this one.
        let until = sent + self.voter_lease.mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut obligations = self.obligations.lock();
        // If the machine has slept since the round was sent, more time has passed than the monotonic clock shows.
        let has_trust_ended = until <= Instant::now() || !self.awake.since(sent);
        if has_trust_ended || obligations.stopped_promising == Some(id) {
            return None;
        }
        obligations.no_vote_before = obligations.no_vote_before.max(Some(until));
        Some(Promise { id, until })
    }

    pub fn is_awake_since(&self, start: Instant) -> bool {
        self.awake.since(start)
    }

    /// The leader that this node knows, which may be this node.
    pub fn leader(&self) -> Option<LeaderId> {
        let vote = self.metrics.read(|metrics| metrics.vote);
        vote.committed.then_some(vote.leader_id)
    }

    /// Whether this node may vote and campaign.
    pub fn may_vote(&self) -> bool {
        let no_vote_before = self.obligations.lock().no_vote_before;
        no_vote_before.is_none_or(|until| Instant::now() >= until)
    }

    /// Must be called before openraft responds to a request of this leader, because the leader relies on the voter
    /// lease as soon as it has the response.
    pub fn renew_voter_lease(&self, leader: LeaderId) {
        // The request of a former leader is ignored: openraft rejects it, so it must not delay an election.
        if leader >= self.metrics.read(|metrics| metrics.vote.leader_id) {
            let mut obligations = self.obligations.lock();
            // The pairs are ordered by the leader first, so an older leader never replaces a newer one.
            obligations.last_request = obligations.last_request.max(Some((leader, Instant::now())));
        }
    }

    pub fn last_request(&self) -> Option<(LeaderId, Instant)> {
        self.obligations.lock().last_request
    }

    /// Wait until this node may vote for itself: its own promises have ended, and so has its voter lease.
    ///
    /// The end of the wait is computed only once, so no new voter lease may begin meanwhile. The caller ensures that by
    /// waiting inside openraft's call of `save_vote`: until that call returns, openraft responds to no leader.
    pub async fn wait_for_own_vote(&self) {
        let until = {
            let obligations = self.obligations.lock();
            let last_request = obligations.last_request.filter(|(leader, _)| obligations.handed_over != Some(*leader));
            let voter_lease_end = last_request.map(|(_, arrived)| arrived + self.voter_lease);
            obligations.no_vote_before.max(voter_lease_end)
        };
        if let Some(until) = until
            && until > Instant::now()
            && !bugs::is_enabled(Bug::SoleVoterAtOnce)
        {
            tokio::time::sleep_until(until.into()).await;
        }
    }

    /// `leader` is this node's own id and term.
    pub fn stop_promising(&self, leader: LeaderId) {
        self.obligations.lock().stopped_promising = Some(leader);
    }

    /// Record that `leader` hands over, and that all its promises have ended. This is called on the leader itself,
    /// which may then vote again at once, and on each voter that the leader tells of the transfer.
    pub fn record_hand_over(&self, leader: LeaderId) {
        let mut obligations = self.obligations.lock();
        obligations.handed_over = Some(leader);
        // Only the leader itself has called `stop_promising` with its id.
        let is_this_node = obligations.stopped_promising == Some(leader);
        if is_this_node {
            obligations.no_vote_before = None;
        }
    }

    /// The last leader that has handed over, in openraft's form: as the committed vote that elected it.
    pub(crate) fn handed_over(&self) -> Option<Vote> {
        self.obligations.lock().handed_over.map(|leader_id| Vote { leader_id, committed: true })
    }
}

/// This leader's id, and when it sent the last round of messages that a majority has acknowledged. `None`: this node
/// does not lead, has not applied an entry of its own yet, or has no such round.
fn last_acknowledged_round(metrics: &RaftMetrics<Types>) -> Option<(LeaderId, Instant)> {
    let id = metrics.vote.leader_id;
    let is_elected = metrics.state.is_leader() && metrics.vote.committed;
    let leads = metrics.running_state.is_ok() && is_elected;
    let has_applied_own_entry = metrics.last_applied.is_some_and(|last| last.leader_id == id);
    if !leads || !has_applied_own_entry {
        return None;
    }
    // The result is `now` minus the age of the round. `now` is read first, so that a delay between the two reads makes
    // the result earlier, which shortens the trust, and never later.
    let now = Instant::now();
    // A sole voter is a majority at every moment.
    let is_only_voter = metrics.membership_config.voter_ids().all(|node| node == metrics.id);
    if is_only_voter || bugs::is_enabled(Bug::TrustWithoutMajority) {
        return Some((id, now));
    }
    let age = metrics.last_quorum_acked?.into_inner().elapsed();
    Some((id, now.checked_sub(age)?))
}
