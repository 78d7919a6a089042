//! A leader whose links only half work [gives way](crate::base::giving_way).
//!
//! A voter that hears from its leader votes for no other node. So a leader that can commit nothing, but whose
//! heartbeats still arrive somewhere, could keep a connected majority from working forever. For example:
//!
//! * The leader reaches one follower of four, and another one is down. The last two need the vote of the first.
//! * The leader's link loses large packets. Heartbeats pass, and entries do not.
//! * The leader's link is so slow that one write would take many minutes.
//! * The responses arrive so late that each heartbeat times out. openraft then refuses all proposals.
//!
//! So a leader gives way if its links to a majority fail a [test](super::link_test), or if a commit is *overdue*.
//!
//! Decision: openraft's `quorum_loss_probe_interval` is off. It mends only the first example. And it makes a leader
//! quiet as soon as responses are late for one voter lease, which a large write on a slow link can cause.

use super::hung_disk::able_voters;
use super::link_test::{self, ECHO_TIME};
use crate::base::pauses::until_next;
use crate::base::settings::Timing;
use crate::base::syncs::HUNG_TIME;
use crate::base::types::LeaderId;
use crate::members::progress;
use crate::parts::Parts;
use keelfs_base::limits::APPEND_BYTES_MAX;
use keelfs_net::NodeId;
use std::collections::BTreeSet;
use std::future::pending;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// How often a leader checks its progress. It tests its links whenever it has made none.
const CHECK_INTERVAL: Duration = Duration::from_secs(2);
/// A leader that makes progress tests its links after this time.
const TEST_INTERVAL: Duration = Duration::from_secs(10);
/// A commit is overdue after this time, plus the time for sending the entries at [`BYTES_PER_SECOND_MIN`]. Even disks that
/// almost hang are faster.
const OVERDUE_TIME: Duration = HUNG_TIME.saturating_mul(2);
/// 1 Mbit/s for all followers together, which is half of the slowest link for which keelfs is made.
const BYTES_PER_SECOND_MIN: u64 = 125_000;

/// Watch the links in each term that this node leads, until the replica stops.
pub async fn run(parts: Arc<Parts>, timing: Timing) -> ! {
    loop {
        until_next(CHECK_INTERVAL).await;
        if let Some(leader) = replaceable_leader(&parts) {
            Watch { parts: &parts, timing, leader, tested_at: None, congested: BTreeSet::new(), stall: None }
                .run()
                .await;
        }
    }
}

/// This node's id and term, if it leads, and the other voters could elect a leader without it.
fn replaceable_leader(parts: &Parts) -> Option<LeaderId> {
    let leader = parts.metrics.read(|metrics| metrics.state.is_leader().then_some(metrics.vote.leader_id))?;
    parts.voters().have_majority(|node| node != parts.own).then_some(leader)
}

/// What a leader has observed in its term.
struct Watch<'a> {
    parts: &'a Parts,
    timing: Timing,
    leader: LeaderId,
    /// When the links last passed the test.
    tested_at: Option<Instant>,
    /// The voters whose links were congested in that test. Their heartbeats time out, although entries may arrive.
    congested: BTreeSet<NodeId>,
    stall: Option<Stall>,
}

/// Nothing is committed, and the links are the likely cause.
#[derive(Clone, Copy)]
struct Stall {
    committed: u64,
    since: Instant,
}

impl Watch<'_> {
    async fn run(mut self) {
        while self.still_leads() {
            self.check().await;
            until_next(CHECK_INTERVAL).await;
        }
    }

    fn still_leads(&self) -> bool {
        replaceable_leader(self.parts) == Some(self.leader)
    }

    async fn check(&mut self) {
        let (parts, timing) = (self.parts, self.timing);
        let is_stalled = self.update_stall();
        if self.is_overdue() {
            self.stall = None;
            return self.give_way("its links are so slow that it commits nothing", pending::<()>()).await;
        }

        let is_suspect = is_stalled || !link_test::has_prompt_majority(parts, timing);
        let is_due = self.tested_at.is_none_or(|at| at.elapsed() >= TEST_INTERVAL);
        if !is_suspect && !is_due {
            return;
        }
        if let Ok(congested) = timeout(ECHO_TIME, link_test::majority_passes(parts, timing)).await {
            self.congested = congested;
            self.tested_at = Some(Instant::now());
            if !is_suspect {
                parts.giving_way.record_recovery(self.leader);
            }
            return;
        }
        self.tested_at = None;
        self.congested.clear();
        self.stall = None;
        link_test::forget_connections(parts);
        let why = "it cannot exchange data with a majority: nodes are down, or links are cut, are very slow, or lose \
                   large packets (MTU)";
        // The test goes on, so that the end of an outage is not delayed.
        self.give_way(why, link_test::majority_passes(parts, timing)).await;
    }

    /// Returns whether the stall of the last check has lasted.
    fn update_stall(&mut self) -> bool {
        let committed = self.committed_if_stalled();
        let lasting = self.stall.filter(|stall| Some(stall.committed) == committed);
        self.stall = lasting.or(committed.map(|committed| Stall { committed, since: Instant::now() }));
        lasting.is_some()
    }

    /// The commit index, if changes wait for the links: as entries, or because they cannot even be proposed.
    fn committed_if_stalled(&self) -> Option<u64> {
        let (committed, last) = self.parts.metrics.read(|metrics| (metrics.local_committed, metrics.last_log_index));
        let committed = committed.map_or(0, |id| id.index);
        let do_entries_wait = last > Some(committed) && self.can_majority_store(committed);
        let are_responses_late = !self.congested.is_empty() && !link_test::has_prompt_majority(self.parts, self.timing);
        (do_entries_wait || are_responses_late).then_some(committed)
    }

    /// Whether a majority needs only the entries after `committed`. Otherwise changes wait for a disk, or for a node that
    /// catches up, and would do so under any leader.
    fn can_majority_store(&self, committed: u64) -> bool {
        let parts = self.parts;
        let metrics = parts.metrics.now();
        let mut able = &able_voters(parts, &metrics) | &self.congested;
        able.retain(|node| *node == parts.own || progress::matched(&metrics, *node) >= Some(committed));
        parts.voters().have_majority(|node| able.contains(&node))
    }

    fn is_overdue(&self) -> bool {
        let Some(Stall { committed, since }) = self.stall else { return false };
        // The first request commits something.
        let request_bytes = self.parts.log.bytes_since(committed).min(APPEND_BYTES_MAX as u64);
        // If this node was elected again, the others were no better. On a network that is slow everywhere, further
        // elections would only keep the entries from ever arriving.
        let is_elected_again = self.parts.giving_way.recent_term().is_some_and(|term| term != self.leader);
        if is_elected_again && request_bytes > 0 {
            return false;
        }
        let followers = self.parts.peers.others().len() as u64;
        since.elapsed() > OVERDUE_TIME + Duration::from_secs(request_bytes * followers / BYTES_PER_SECOND_MIN)
    }

    /// Be quiet for a while, or until `recovery` resolves.
    async fn give_way(&self, why: &str, recovery: impl Future) {
        if !self.still_leads() {
            return;
        }
        let giving_way = &self.parts.giving_way;
        if giving_way.recent_term() != Some(self.leader) {
            tracing::warn!("this leader lets the other nodes elect another one, because {why}");
        }
        giving_way.record(self.leader);
        let end = async {
            tokio::select! {
                _ = recovery => {}
                () = self.until_replaced() => {}
            }
        };
        giving_way.be_quiet_until(end).await;
    }

    async fn until_replaced(&self) {
        while self.still_leads() {
            sleep(self.timing.heartbeat).await;
        }
    }
}
