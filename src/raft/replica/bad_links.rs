//! A leader whose links only half work [gives way](crate::base::giving_way).
//!
//! A voter that hears from its leader votes for no other node. So a leader that can commit nothing, but whose
//! heartbeats still arrive somewhere, could keep a connected majority from working forever. For example:
//!
//! * The leader reaches one follower of four, and another one is down. The last two need the vote of the first.
//! * The leader's link loses large packets. Heartbeats pass, and entries do not.
//! * The leader's link is so slow that one write would take many minutes.
//! * The responses take seconds. Changes then crawl, or openraft refuses all proposals because heartbeats time out.
//!
//! So a leader gives way if its links to a majority fail a [test](super::link_test). It also gives way if nothing is
//! committed, or the links stay congested, for longer than its entries explain.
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
/// A stall may last this long, plus the time for sending the entries at [`BYTES_PER_SECOND_MIN`]. Even disks that almost
/// hang are faster.
const OVERDUE_TIME: Duration = HUNG_TIME.saturating_mul(2);
/// 1 Mbit/s for all followers together, which is half of the slowest link for which keelfs is made.
const BYTES_PER_SECOND_MIN: u64 = 125_000;

pub async fn run(parts: Arc<Parts>, timing: Timing) -> ! {
    loop {
        until_next(CHECK_INTERVAL).await;
        if let Some(leader) = replaceable_leader(&parts) {
            Watch { parts: &parts, timing, leader, observed: Observed::default() }.run().await;
        }
    }
}

/// This node's id and term, if it leads, and the other voters could elect a leader without it.
fn replaceable_leader(parts: &Parts) -> Option<LeaderId> {
    let leader = parts.metrics.read(|metrics| metrics.state.is_leader().then_some(metrics.vote.leader_id))?;
    parts.voters().have_majority(|node| node != parts.own).then_some(leader)
}

struct Watch<'a> {
    parts: &'a Parts,
    timing: Timing,
    leader: LeaderId,
    observed: Observed,
}

/// What a leader has observed since it was elected, or last gave way.
#[derive(Default)]
struct Observed {
    /// When the links last passed the test.
    tested_at: Option<Instant>,
    /// The voters whose links were congested in that test. Their heartbeats time out, although entries may arrive.
    congested: BTreeSet<NodeId>,
    /// Nothing is committed, and the links are the likely cause.
    stall: Option<Delay>,
    /// Each test finds congested links, and the entries are too few to fill them.
    congestion: Option<Delay>,
}

/// When a delay has begun, and the commit index at that time.
#[derive(Clone, Copy)]
struct Delay {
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
        self.update_congestion();
        if self.is_overdue() {
            self.observed = Observed::default();
            return self.give_way("its links are too slow", pending::<()>()).await;
        }

        let is_congested = !self.observed.congested.is_empty();
        let is_suspect = is_stalled || is_congested || !link_test::has_prompt_majority(parts, timing);
        let is_due = self.observed.tested_at.is_none_or(|at| at.elapsed() >= TEST_INTERVAL);
        if !is_suspect && !is_due {
            return;
        }
        if let Ok(congested) = timeout(ECHO_TIME, link_test::majority_passes(parts, timing)).await {
            if !is_suspect && congested.is_empty() {
                parts.giving_way.record_recovery(self.leader);
            }
            self.observed.congested = congested;
            self.observed.tested_at = Some(Instant::now());
            return;
        }
        self.observed = Observed::default();
        link_test::forget_connections(parts);
        let why = "it cannot exchange data with a majority: nodes are down, or links are cut, are very slow, or lose \
                   large packets (MTU)";
        // The test goes on, so that the end of an outage is not delayed.
        self.give_way(why, link_test::majority_passes(parts, timing)).await;
    }

    fn new_delay(&self) -> Delay {
        let committed = self.parts.metrics.read(|metrics| metrics.local_committed);
        Delay { committed: committed.map_or(0, |id| id.index), since: Instant::now() }
    }

    /// Returns whether the stall of the last check has lasted.
    fn update_stall(&mut self) -> bool {
        let new = self.new_delay();
        let last = self.parts.metrics.read(|metrics| metrics.last_log_index);
        let do_entries_wait = last > Some(new.committed) && self.can_majority_store(new.committed);
        let are_proposals_refused =
            !self.observed.congested.is_empty() && !link_test::has_prompt_majority(self.parts, self.timing);
        let do_changes_wait = do_entries_wait || are_proposals_refused;
        let lasting = self.observed.stall.filter(|stall| do_changes_wait && stall.committed == new.committed);
        self.observed.stall = lasting.or(do_changes_wait.then_some(new));
        lasting.is_some()
    }

    fn update_congestion(&mut self) {
        let is_unexplained = |delay: &Delay| {
            let bytes = self.parts.log.bytes_since(delay.committed);
            delay.since.elapsed() > self.sending_time(bytes)
        };
        let lasting = self.observed.congestion.filter(is_unexplained);
        let is_congested = !self.observed.congested.is_empty();
        self.observed.congestion = is_congested.then(|| lasting.unwrap_or_else(|| self.new_delay()));
    }

    /// Whether a majority needs only the entries after `committed`. Otherwise changes wait for a disk, or for a node that
    /// catches up, and would do so under any leader.
    fn can_majority_store(&self, committed: u64) -> bool {
        let parts = self.parts;
        let metrics = parts.metrics.now();
        let mut able = self.running_voters();
        able.retain(|node| *node == parts.own || progress::matched(&metrics, *node) >= Some(committed));
        parts.voters().have_majority(|node| able.contains(&node))
    }

    fn is_overdue(&self) -> bool {
        // A stall ends with the first request, which commits something.
        let has_stalled = self.observed.stall.is_some_and(|stall| self.lasts_too_long(stall, APPEND_BYTES_MAX as u64));
        let has_crawled = self.observed.congestion.is_some_and(|congestion| self.lasts_too_long(congestion, u64::MAX));
        // Without a successor, giving way would only interrupt the changes that still succeed.
        has_stalled || (has_crawled && self.do_others_have_majority())
    }

    /// Whether enough other voters are known to run, so that they could elect a leader.
    fn do_others_have_majority(&self) -> bool {
        let running = self.running_voters();
        self.parts.voters().have_majority(|node| node != self.parts.own && running.contains(&node))
    }

    /// The voters that could store entries, as far as their responses tell.
    fn running_voters(&self) -> BTreeSet<NodeId> {
        &able_voters(self.parts, &self.parts.metrics.now()) | &self.observed.congested
    }

    /// Whether the delay is longer than sending its entries explains, of which at most `bytes_max` count.
    fn lasts_too_long(&self, delay: Delay, bytes_max: u64) -> bool {
        let bytes = self.parts.log.bytes_since(delay.committed).min(bytes_max);
        // If this node was elected again, the others were no better. On a network that is slow everywhere, further
        // elections would only keep the entries from ever arriving.
        let is_elected_again = self.parts.giving_way.recent_term().is_some_and(|term| term != self.leader);
        if is_elected_again && bytes > 0 {
            return false;
        }
        delay.since.elapsed() > OVERDUE_TIME + self.sending_time(bytes)
    }

    /// How long the entries with so many bytes may take to reach all followers.
    fn sending_time(&self, bytes: u64) -> Duration {
        let followers = self.parts.peers.others().len() as u64;
        Duration::from_secs(bytes * followers / BYTES_PER_SECOND_MIN)
    }

    /// Be quiet for a while, or until `recovery` resolves.
    async fn give_way(&self, why: &str, recovery: impl Future) {
        if !self.still_leads() {
            return;
        }
        let giving_way = &self.parts.giving_way;
        if giving_way.recent_term() != Some(self.leader) {
            tracing::warn!("this leader lets the other nodes elect another one, because {why}");
            // Each entry that still trickles to a follower would keep it from voting. But if nobody takes over, the
            // entries must get their time, so they are dropped only once.
            self.parts.peers.drop_unsent_entries();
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
