//! The cluster time at which a leader's term begins: the last applied stamp, plus the
//! [downtime](crate::members::downtime) that a majority confirms.

use super::Replica;
use crate::base::types::LeaderId;
use crate::parts::Parts;
use crate::peers::messages::TIME_PASSED;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_base::timing::DOWNTIME_MIN;
use keelfs_fs::ClusterTime;
use keelfs_net::NodeId;
use keelfs_protocol::TryError;
use openraft::async_runtime::watch::WatchReceiver;
use std::collections::BTreeMap;
use std::time::{Duration, Instant};

const ANSWER_TIME: Duration = Duration::from_secs(1);
/// How long the remaining voters may take after a majority has responded. Their responses are worth a short wait,
/// because they may form another majority that confirms a later time.
const MORE_TIME: Duration = Duration::from_millis(200);

impl Replica {
    /// Set the clock for the term of `leader`, which is this node. Must be called before each stamp, but does its work
    /// only once in a term.
    pub(super) async fn start_clock_once(&self, leader: LeaderId) -> Result<(), TryError> {
        if self.clock.has_begun(leader.term) {
            return Ok(());
        }
        let _one_at_a_time = self.beginning.lock().await;
        if self.clock.has_begun(leader.term) {
            return Ok(());
        }
        self.wait_for_own_entry(leader).await?;
        let confirmed = match self.parts.published.last_stamp() {
            Some(last) if self.parts.downtime.has_just_seen(last.term) => None,
            Some(last) => self.time_of_majority(last.term).await,
            None => None,
        };
        let applied = self.parts.published.state().cluster_time();
        let time = confirmed.map_or(applied, |confirmed| confirmed.max(applied));
        let passed = Duration::from_nanos(time.0 - applied.0);
        if passed >= DOWNTIME_MIN {
            tracing::info!("the last entry is {} s old, as a majority of the clocks confirms", passed.as_secs());
        }
        self.clock.begin(leader.term, time, Instant::now());
        Ok(())
    }

    /// Wait until the leader's own first entry is applied. Then all entries that earlier leaders have stamped are
    /// applied too.
    async fn wait_for_own_entry(&self, leader: LeaderId) -> Result<(), TryError> {
        let mut metrics = self.raft.metrics();
        loop {
            if self.leading()? != leader {
                return Err(TryError::NotLeader { leader: None });
            }
            if metrics.borrow_and_update().last_applied.is_some_and(|last| last.leader_id == leader) {
                return Ok(());
            }
            if metrics.changed().await.is_err() {
                return Err(TryError::Stopped { why: "raft has ended".into() });
            }
        }
    }

    /// The latest cluster time that a majority of the voters confirms. `term` is the term of the last stamp. `None`:
    /// too few voters know the time.
    async fn time_of_majority(&self, term: u64) -> Option<ClusterTime> {
        let Parts { own, peers, downtime, .. } = &*self.parts;
        let voters = self.parts.voters();
        let mut deadline = Instant::now() + ANSWER_TIME;
        let asked = peers.others().into_iter().map(async |(node, address)| {
            let (time, _): (Option<ClusterTime>, _) =
                peers.ask((node, address), TIME_PASSED, &term, ANSWER_TIME).await.ok()?;
            Some((node, time?))
        });
        let mut answers: FuturesUnordered<_> = asked.collect();

        let mut times = BTreeMap::new();
        if let Some(time) = downtime.time_now(term) {
            times.insert(*own, time);
        }
        let confirmed = |times: &BTreeMap<NodeId, ClusterTime>| voters.reached(|node| times.get(&node).copied());
        while let Ok(Some(answer)) = tokio::time::timeout_at(deadline.into(), answers.next()).await {
            if let Some((node, time)) = answer {
                times.insert(node, time);
            }
            if confirmed(&times).is_some() {
                deadline = deadline.min(Instant::now() + MORE_TIME);
            }
        }
        confirmed(&times)
    }
}
