//! Transfers leadership to another voter, for example before the leader is removed.

use super::Replica;
use super::succession::refuses_connections;
use futures_util::future::join_all;
use keelfs_net::NodeId;
use keelfs_protocol::TryError;
use std::collections::BTreeSet;
use std::time::Duration;

const TRANSFER_TIME: Duration = Duration::from_secs(3);
/// How often a stopping leader checks whether the other voters have stopped too.
const STOPPED_INTERVAL: Duration = Duration::from_millis(50);

impl Replica {
    /// Wait until the voters that have just restarted can vote. Call this before a transfer of leadership, which needs
    /// their votes: after a failed transfer, changes would wait for an election timeout.
    pub async fn wait_for_restarted_voters(&self) {
        let voters = self.parts.voters().all();
        // A restarted voter casts no vote for one voter lease. The time of the restart is not known here, so count from
        // the first connection of the voter's new process.
        let last_start = voters.into_iter().filter_map(|node| self.parts.admission.appeared(node)).max();
        if let Some(last) = last_start {
            tokio::time::sleep_until((last + self.voter_lease).into()).await;
        }
    }

    /// Resolves when so many voters have stopped that no successor can be elected, as when the whole cluster stops.
    pub async fn until_majority_has_stopped(&self) {
        loop {
            tokio::time::sleep(STOPPED_INTERVAL).await;
            let voters = self.parts.voters();
            let others = voters.all().into_iter().filter(|node| *node != self.parts.own);
            let probes =
                others.map(async |node| refuses_connections(&self.parts, node, STOPPED_INTERVAL).await.then_some(node));
            let stopped: BTreeSet<NodeId> = join_all(probes).await.into_iter().flatten().collect();
            if !voters.have_majority(|node| !stopped.contains(&node)) {
                return;
            }
        }
    }

    /// Leader only: transfer leadership to the best successor. Returns the new leader.
    pub async fn transfer_to_successor(&self) -> Option<NodeId> {
        self.transfer_to_one_of(|_| true).await
    }

    /// Transfer leadership to the best voter that `eligible` accepts. Returns the new leader, or `None` if the transfer
    /// has failed.
    pub(super) async fn transfer_to_one_of(&self, eligible: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        // A node with space is preferred, because a leader without space would transfer leadership again.
        let with_space =
            self.parts.successor(self.silence_max, |node| eligible(node) && self.parts.disks.has_space(node));
        let successor = with_space.or_else(|| self.parts.successor(self.silence_max, &eligible))?;
        self.transfer_leader(successor).await.ok()?;

        let mut leader = self.leader();
        let transferred = leader.wait_for(|leader| leader.is_some_and(|node| node != self.parts.own));
        match tokio::time::timeout(TRANSFER_TIME, transferred).await {
            Ok(Ok(new_leader)) => *new_leader,
            _ => None,
        }
    }

    /// The transfer begins only when all leases that this leader has given have ended.
    pub async fn transfer_leader(&self, to: NodeId) -> Result<(), TryError> {
        // A leader that has begun to end its leases gives no more in this term. So the transfer has a task of its own,
        // and goes on even if the caller gives up.
        let replica = self.clone();
        let transfer = tokio::spawn(async move {
            replica.parts.leases.end_promises().await;
            replica.raft.trigger().transfer_leader(to).await.map_err(|fatal| replica.stopped(&fatal))
        });
        transfer.await.unwrap_or_else(|error| Err(TryError::Stopped { why: error.to_string() }))
    }

    /// For tests: campaign now, as a node does whose clock is too fast.
    #[doc(hidden)]
    pub async fn campaign(&self) {
        let with_pre_vote = false;
        // Fails only if Raft has stopped.
        let _ = self.raft.trigger().elect(with_pre_vote).await;
    }
}
