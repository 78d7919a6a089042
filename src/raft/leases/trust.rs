//! When a leader is trusted, and when a node may vote.
//!
//! A voter that has heard its leader elects nobody else for one *voter lease*. So after a round of messages to which a
//! majority has responded, no other leader can be elected for that time: the leader is *trusted*, and may answer reads
//! and give leases without asking anybody. The time counts from when the round was sent. Each such answer or lease is a
//! *promise* that there is no other leader until the trust ends.
//!
//! openraft keeps the voter lease of a follower, also across a restart. This module adds the rest:
//!
//! * A leader that steps down is still bound by its own promises. It neither votes nor campaigns before they have
//!   ended, because its followers would elect it again at once (openraft, `handle_vote_req`).
//! * A restarted leader does not know what it has promised. So each restarted voter waits for one voter lease.
//! * When a leader transfers leadership, the voters may elect the successor before their voter lease has ended. But the
//!   successor's request for votes does not say which leader has handed over, and can arrive late. So each voter
//!   remembers which leader has told it of a transfer, and ignores only its voter lease for that leader.
//! * The only voter elects itself at once, without a request that anybody could refuse (openraft, `ElectionDeadline`).
//!   But it may just have become the only one, or have restarted. So a node's vote for itself waits like its vote for
//!   any other. Cost: when the only node is replaced, changes wait for one voter lease.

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

/// What binds this node, as a leader and as a voter.
#[derive(Default)]
struct Promised {
    /// This node neither votes nor campaigns before this time.
    silent_until: Option<Instant>,
    /// This node, as the leader of a term in which it gives no more promises.
    ending: Option<LeaderId>,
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
    /// `silence` is how long this node neither votes nor campaigns from now on. It is `None` if the node has never
    /// voted.
    pub fn new(voter_lease: Duration, silence: Option<Duration>, metrics: SharedMetrics) -> Trust {
        let silence = silence.filter(|_| !bugs::is_enabled(Bug::VoteAfterRestart));
        let silent_until = silence.map(|time| Instant::now() + time);
        let promised = Mutex::new(Promised { silent_until, ..Promised::default() });
        Trust { voter_lease, metrics, promised, awake: Awake::new() }
    }

    /// `Some` if this node leads, is trusted, and has applied an entry of its own, and so everything that earlier
    /// leaders have shown. This is a promise: the caller may rely on it until [`Leading::until`], and this node does
    /// not vote before.
    pub fn leading(&self) -> Option<Leading> {
        let (id, sent) = self.metrics.read(last_round)?;
        let until = sent + self.voter_lease.mul_f64(1.0 - CLOCK_RATE_MARGIN);
        let mut promised = self.promised.lock();
        let has_trust_ended = until <= Instant::now() || !self.awake.since(sent);
        if has_trust_ended || promised.ending == Some(id) {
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

    /// Note that a request of this leader has arrived. Must be called before openraft responds, because a response
    /// extends the leader's trust.
    pub fn hear(&self, leader: LeaderId) {
        // openraft rejects an earlier leader, whose requests must not delay elections.
        if leader >= self.metrics.read(|metrics| metrics.vote.leader_id) {
            let mut promised = self.promised.lock();
            promised.heard = promised.heard.max(Some((leader, Instant::now())));
        }
    }

    /// The newest leader that has sent this node a request, and when its last one arrived.
    pub fn heard(&self) -> Option<(LeaderId, Instant)> {
        self.promised.lock().heard
    }

    /// Wait until no leader is trusted because of this node. openraft must not respond to a leader meanwhile.
    pub async fn wait_for_own_vote(&self) {
        let until = {
            let promised = self.promised.lock();
            let binding_request = promised.heard.filter(|(leader, _)| promised.handed_over != Some(*leader));
            let voter_lease_end = binding_request.map(|(_, arrived)| arrived + self.voter_lease);
            promised.silent_until.max(voter_lease_end)
        };
        if let Some(until) = until
            && until > Instant::now()
            && !bugs::is_enabled(Bug::SoleVoterAtOnce)
        {
            tokio::time::sleep_until(until.into()).await;
        }
    }

    /// Give no more promises in the term of `leader`, which is this node, and is about to transfer leadership.
    pub fn end(&self, leader: LeaderId) {
        self.promised.lock().ending = Some(leader);
    }

    /// Note that all promises of `leader` have ended, and that it transfers leadership. If it is this node, the node
    /// may vote again at once. If it is another node, that node has told this voter of the transfer.
    pub fn hand_over(&self, leader: LeaderId) {
        let mut promised = self.promised.lock();
        promised.handed_over = Some(leader);
        if promised.ending == Some(leader) {
            promised.silent_until = None;
        }
    }

    /// The vote of the last leader that has handed over.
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
    // The clock is read before the age of the round. So the result is not later than the time when the round was sent.
    let now = Instant::now();
    let is_only_voter = metrics.membership_config.voter_ids().all(|node| node == metrics.id);
    if is_only_voter || bugs::is_enabled(Bug::TrustWithoutMajority) {
        return Some((id, now));
    }
    let age = metrics.last_quorum_acked?.into_inner().elapsed();
    Some((id, now.checked_sub(age)?))
}
