//! Asks a cluster whether a majority responds, and what its members report about themselves.
//!
//! The two questions need separate requests. A leader that has lost its majority may not have noticed yet, so only a
//! query that a majority confirms proves that the cluster works.

use super::connection::{LEADER_TIMEOUT, Remote};
use crate::error::ExitResult;
use keelfs_base::timing::MAJORITY_TIMEOUT;
use keelfs_fs::{Query, Refusal};
use keelfs_monitor::health::{NodeReport, Overview, Readiness, Watch, gather_members};
use keelfs_proxy::{Failure, Proxy};
use keelfs_raft::Roster;
use std::time::{Duration, Instant};

impl Remote {
    pub async fn has_majority(&self, limit: Duration) -> bool {
        let session_label = "status";
        let deadline = self.deadline().min(Instant::now() + limit);
        // The query may go to a node that is catching up, which answers only when it has caught up.
        let through_leader = async {
            tokio::time::sleep(limit / 5).await;
            let roster = self.client().roster(deadline).await.ok()?;
            let leader = self.leader_in(&roster).await?;
            Some(is_confirmed_by_majority(leader.proxy(session_label), deadline).await)
        };
        tokio::select! {
            is_confirmed = is_confirmed_by_majority(self.proxy(session_label), deadline) => is_confirmed,
            Some(true) = Box::pin(through_leader) => true,
        }
    }

    pub async fn reports(&self, roster: &Roster) -> Vec<NodeReport> {
        // Earlier steps may have used up the time limit.
        let deadline = self.deadline().max(Instant::now() + LEADER_TIMEOUT);
        let addresses = self.client().addresses(roster, deadline).await;
        let (reports, _) = Box::pin(gather_members(self.client(), roster, addresses)).await;
        reports
    }

    /// A name that does not resolve within `lookup_time` counts as down.
    pub async fn overview(&self, roster: Roster, lookup_time: Duration) -> Overview {
        let addresses = self.client().addresses(&roster, Instant::now() + lookup_time).await;
        Box::pin(Watch::new(self.client().clone()).sample_of(roster, addresses)).await
    }

    /// The [overview](Remote::overview), and whether a majority has confirmed a read.
    pub(crate) async fn confirmed_overview(&self) -> ExitResult<(Overview, bool)> {
        let roster = self.roster().await?;
        let lookup_time = LEADER_TIMEOUT.max(self.timeout / 3);
        let (mut overview, has_majority) =
            tokio::join!(self.overview(roster, lookup_time), self.has_majority(MAJORITY_TIMEOUT));
        // The overview says how many nodes may fail only if it has seen a leader with a majority.
        let has_seen_leader = overview.may_fail.is_some();
        if !has_majority {
            overview.note_missing_majority();
        } else if !has_seen_leader {
            // The confirmed read proves that there is a leader, so an election has ended since the nodes reported.
            overview = self.overview(self.roster().await?, lookup_time).await;
        }
        Ok((overview, has_majority))
    }

    /// Which of these members the majority can rely on.
    pub async fn readiness(&self, roster: &Roster) -> Readiness {
        Readiness::of(&self.reports(roster).await, roster)
    }

    /// The metrics of the first node that responds. The outer `Err` is that of [`Remote::check_access`].
    pub async fn metrics(&self) -> ExitResult<Result<String, Failure>> {
        self.check_access().await?;
        Ok(self.client().metrics(self.deadline()).await)
    }
}

async fn is_confirmed_by_majority(proxy: Proxy, deadline: Instant) -> bool {
    // Any query would do.
    let answer = proxy.confirmed_query(Query::Usage, deadline).await;
    // The directory of a scoped certificate may be missing. The query is then refused, but a majority has confirmed
    // that.
    matches!(answer, Ok(_) | Err(Failure::Refused(Refusal::NoSuchName | Refusal::NotDirectory)))
}
