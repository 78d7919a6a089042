//! When a leader is trusted, and when a node may vote.
//!
//! A voter that has heard from its leader votes for no other node for a fixed time, the *voter lease*. Suppose that the
//! leader sends a round of heartbeats, and a majority responds. Then no other leader can be elected for one voter
//! lease, counted from when the round was sent. During that time the leader is *trusted*: it may answer reads and give
//! leases without asking anybody. Each such answer or lease is a *promise* that there is no other leader until the
//! trust ends.
//!
//! openraft makes a follower observe its voter lease, also across a restart. This module handles four further cases:
//!
//! * A leader steps down while its promises last. Its followers would vote for it again at once, since their voter
//!   lease only excludes other nodes (openraft, `handle_vote_req`). So the node itself neither votes nor campaigns
//!   before its promises have ended.
//! * A leader restarts, and has forgotten what it has promised. So each restarted voter waits for one voter lease.
//! * A leader ends its promises early, and *hands over*: it transfers leadership. The voters may then elect the
//!   successor before their voter lease has ended. But the successor's request for votes does not say which leader has
//!   handed over, and a delayed request could arrive when a later leader is trusted. So each voter remembers which
//!   leader has told it of a transfer, and ignores its voter lease only towards that leader.
//! * A sole voter elects itself at once, without a request that anybody could refuse (openraft, `ElectionDeadline`).
//!   But the node may just have become the only voter, or have restarted, so that an earlier leader is still trusted.
//!   So a node waits as long before it votes for itself as before it votes for any other node. Cost: when the only node
//!   is replaced, changes wait for one voter lease.

use crate::base::types::{LeaderId, SharedMetrics, Types, Vote};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::CLOCK_RATE_MARGIN;
use keelfs_base::uptime::Awake;
use openraft::{Instant as _, RaftMetrics};
use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// Tells whether this node is a trusted leader, and keeps it from voting while it or another leader may be trusted.
pub struct Trust {
    voter_lease: Duration,
    metrics: SharedMetrics,
    promised: Mutex<Promised>,
    /// Notices when the machine has slept. The monotonic clock does not count that time.
    awake: Awake,
}

/// The promises of this node as a leader, and its voter lease as a follower.
#[derive(Default)]
struct Promised {
    /// This node neither votes nor campaigns before this time.
    silent_until: Option<Instant>,
    /// Set to this node's id and term when it prepares to hand over. It gives no more promises in that term.
    handing_over: Option<LeaderId>,
    /// The last leader, this node or another, that has ended its promises and transferred leadership.
    handed_over: Option<LeaderId>,
    /// The newest leader that has sent this node a request, and when its last one arrived.
    heard: Option<(LeaderId, Instant)>,
}

/// This node leads, and nobody else can be elected before `until`.
#[derive(Clone, Copy, Debug)]
pub struct Leading {
    pub id: LeaderId,
    pub until: Instant,
}

impl Trust {
    /// `silence` is how long this node neither votes nor campaigns from now on: one voter lease after a restart, and
    /// `None` if the node has never voted.
    pub fn new(voter_lease: Duration, silence: Option<Duration>, metrics: SharedMetrics) -> Trust {
        // A deliberate bug that the tests must find: a restarted voter votes at once.
        let silence = silence.filter(|_| !bugs::is_enabled(Bug::VoteAfterRestart));
        let silent_until = silence.map(|time| Instant::now() + time);
        let promised = Mutex::new(Promised { silent_until, ..Promised::default() });
        Trust { voter_lease, metrics, promised, awake: Awake::new() }
    }

    /// `Some` if this node is a trusted leader, and has applied an entry of its own term. Its state then contains
    /// everything that earlier leaders have shown to anybody.
    ///
    /// Returning `Some` is a promise. The caller may rely on it until [`Leading::until`], so this call also keeps the
    /// node from voting before that time.
    pub fn leading(&self) -> Option<Leading> {
        let (id, sent) = self.metrics.read(last_round)?;
        // The trust is shorter than the voter lease, because the voters' clocks may run faster than this one.
        let until = sent + self.voter_lease.mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut promised = self.promised.lock();
        // If the machine has slept since the round was sent, more time has passed than the monotonic clock shows.
        let has_trust_ended = until <= Instant::now() || !self.awake.since(sent);
        if has_trust_ended || promised.handing_over == Some(id) {
            return None;
        }
        promised.silent_until = promised.silent_until.max(Some(until));
        Some(Leading { id, until })
    }

    /// Whether the machine has not slept since this time.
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
        let silent_until = self.promised.lock().silent_until;
        silent_until.is_none_or(|until| Instant::now() >= until)
    }

    /// Note that a request of this leader has arrived, which renews the voter lease. Must be called before openraft
    /// responds, because the leader relies on the voter lease as soon as it has the response.
    pub fn hear(&self, leader: LeaderId) {
        // The request of a former leader is ignored: openraft rejects it, so it must not delay an election.
        if leader >= self.metrics.read(|metrics| metrics.vote.leader_id) {
            let mut promised = self.promised.lock();
            // The pairs are ordered by the leader first, so an older leader never replaces a newer one.
            promised.heard = promised.heard.max(Some((leader, Instant::now())));
        }
    }

    /// The newest leader that has sent this node a request, and when its last one arrived.
    pub fn heard(&self) -> Option<(LeaderId, Instant)> {
        self.promised.lock().heard
    }

    /// Wait until this node may vote for itself: its own promises have ended, and so has its voter lease. openraft must
    /// not respond to a leader meanwhile, because that would begin a new voter lease.
    pub async fn wait_for_own_vote(&self) {
        let until = {
            let promised = self.promised.lock();
            // The voter lease counts from the leader's last request, and is void if that leader has handed over.
            let last_request = promised.heard.filter(|(leader, _)| promised.handed_over != Some(*leader));
            let voter_lease_end = last_request.map(|(_, arrived)| arrived + self.voter_lease);
            promised.silent_until.max(voter_lease_end)
        };
        // `SoleVoterAtOnce` is a deliberate bug that the tests must find: a sole voter does not wait.
        if let Some(until) = until
            && until > Instant::now()
            && !bugs::is_enabled(Bug::SoleVoterAtOnce)
        {
            tokio::time::sleep_until(until.into()).await;
        }
    }

    /// Give no more promises in this term, because this node is about to hand over. `leader` is its own id and term.
    pub fn stop_promising(&self, leader: LeaderId) {
        self.promised.lock().handing_over = Some(leader);
    }

    /// Note that `leader` hands over, and that all its promises have ended. This is called on the leader itself, which
    /// may then vote again at once, and on each voter that the leader tells of the transfer.
    pub fn hand_over(&self, leader: LeaderId) {
        let mut promised = self.promised.lock();
        promised.handed_over = Some(leader);
        let is_this_node = promised.handing_over == Some(leader);
        if is_this_node {
            promised.silent_until = None;
        }
    }

    /// The last leader that has handed over, in openraft's form: as the committed vote that elected it.
    pub(crate) fn handed_over(&self) -> Option<Vote> {
        self.promised.lock().handed_over.map(|leader_id| Vote { leader_id, committed: true })
    }
}

/// This leader's id, and when it sent the last round of messages that a majority has acknowledged. `None`: this node
/// does not lead, has not applied an entry of its own yet, or has no such round.
fn last_round(metrics: &RaftMetrics<Types>) -> Option<(LeaderId, Instant)> {
    let id = metrics.vote.leader_id;
    let leads = metrics.running_state.is_ok() && metrics.state.is_leader() && metrics.vote.committed;
    if !leads || metrics.last_applied.is_none_or(|last| last.leader_id != id) {
        return None;
    }
    // The result is `now` minus the age of the round. `now` is read first, so that a delay between the two reads makes
    // the result earlier, which shortens the trust, and never later.
    let now = Instant::now();
    // A sole voter is a majority at every moment. `TrustWithoutMajority` is a deliberate bug that the tests must find:
    // every leader behaves like a sole voter.
    let is_only_voter = metrics.membership_config.voter_ids().all(|node| node == metrics.id);
    if is_only_voter || bugs::is_enabled(Bug::TrustWithoutMajority) {
        return Some((id, now));
    }
    let age = metrics.last_quorum_acked?.into_inner().elapsed();
    Some((id, now.checked_sub(age)?))
}
