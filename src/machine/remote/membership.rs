//! Asks a cluster for its members, and changes them.
//!
//! Any node can send its roster, but only the leader's says which members respond. So a subcommand first asks any node,
//! and then the leader that this node names. If no leader responds, the first roster is used, so that the members can
//! be listed even during an outage.

use super::connection::{LEADER_TIMEOUT, Remote};
use crate::error::ExitResult;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_proxy::{ClusterClient, Failure};
use keelfs_raft::{MemberChange, MemberChanged, MemberError, Roster};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};

const RETRY_INTERVAL: Duration = Duration::from_millis(200);

impl Remote {
    pub(super) async fn leader_in(&self, roster: &Roster) -> Option<ClusterClient> {
        let (_, address) = address_of_leader(roster).await?;
        self.only(address).ok()
    }

    pub async fn roster(&self) -> ExitResult<Roster> {
        self.check_access().await?;
        let roster = self.client().roster(self.deadline()).await.map_err(|_| self.no_response())?;
        // Only the leader's roster has a failure tolerance.
        let is_of_leader = roster.failure_tolerance().is_some();
        if is_of_leader {
            return Ok(roster);
        }
        let Some((leader, address)) = address_of_leader(&roster).await else { return Ok(roster) };
        let deadline = self.deadline().min(Instant::now() + LEADER_TIMEOUT);
        // The shared client keeps the connection for later requests. Each new connection costs three round trips.
        Ok(self.client().roster_of(leader, address, deadline).await.unwrap_or(roster))
    }

    /// Waits for any change that is in progress, because several nodes may join at the same time. The inner `Err` is
    /// the leader's refusal.
    pub async fn change_members(&self, change: MemberChange) -> Result<Result<MemberChanged, String>, Failure> {
        loop {
            let changed = self.client().change_members(change.clone(), self.deadline()).await;
            let must_wait =
                matches!(&changed, Ok(Err(why)) if MemberError::from(why.clone()) == MemberError::InProgress);
            if !must_wait || Instant::now() + RETRY_INTERVAL >= self.deadline() {
                return changed;
            }
            tokio::time::sleep(RETRY_INTERVAL).await;
        }
    }

    /// Asks the leader if `roster` has come from it, and otherwise the first node that responds.
    pub async fn witnesses(&self, roster: &Roster) -> ExitResult<Vec<NodeId>> {
        let is_of_leader = roster.failure_tolerance().is_some();
        if is_of_leader
            && let Some(leader) = self.leader_in(roster).await
            && let Ok(witnesses) = leader.witnesses(Instant::now() + LEADER_TIMEOUT).await
        {
            return Ok(witnesses);
        }
        // Fetching the roster may have used up the time limit.
        let deadline = self.deadline().max(Instant::now() + LEADER_TIMEOUT);
        self.client().witnesses(deadline).await.map_err(|_| self.no_response())
    }

    /// The members whose names resolve, according to the first node that responds.
    pub async fn members(&self) -> ExitResult<BTreeMap<NodeId, SocketAddr>> {
        self.check_access().await?;
        let members = self.client().members(self.deadline()).await;
        members.map_err(|_| self.no_response())
    }
}

async fn address_of_leader(roster: &Roster) -> Option<(NodeId, SocketAddr)> {
    let leader = roster.leader?;
    let address: NodeAddress = roster.nodes.get(&leader)?.member.address.parse().ok()?;
    Some((leader, address.looked_up().await.ok()?))
}
