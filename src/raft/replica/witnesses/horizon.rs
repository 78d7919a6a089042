//! The leader raises the horizon, and tells the witnesses.
//!
//! The leader asks the data nodes for the indexes of their snapshots, and proposes an entry with these indexes and the
//! new horizon. So the state records what each data node covers, also while that node is down.

use super::coverage::ANSWER_TIME;
use crate::members::changes::{MemberError, MembershipView};
use crate::peers::messages::HORIZON;
use crate::replica::Replica;
use futures_util::future::join_all;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Coverage, LogIndex, NodeCommand};
use keelfs_net::NodeId;
use keelfs_protocol::TryError;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;

/// How long a change of the voters waits for snapshots, and how often it asks for them.
const COVER_TIME: Duration = Duration::from_secs(3);
const COVER_INTERVAL: Duration = Duration::from_millis(100);
/// Every data node covers this index, and no horizon is below it.
const LOG_START: LogIndex = LogIndex(0);

impl Replica {
    pub(super) async fn keep_raising_horizon(&self) {
        loop {
            let view = self.next_round().await;
            // After a failure, the next round tries again.
            let _ = self.raise_horizon(&view).await;
        }
    }

    pub(crate) async fn raise_horizon(&self, view: &MembershipView) -> Result<(), TryError> {
        // The horizon is computed for one set of voters.
        if !view.committed {
            return Ok(());
        }
        // With `LOG_START`, no node begins a new snapshot.
        let snapshots = self.newer_snapshots(view, LOG_START).await;
        // The voters may have changed before this lock is taken. The state machine then refuses the proposed entry.
        let _no_change_of_voters = self.horizon_lock.lock().await;
        let state = self.state();
        let covered = |node| snapshots.get(&node).copied().or(state.covered_by(node));
        let horizon = if bugs::is_enabled(Bug::HorizonSkipsSilentNode) {
            view.responding.iter().copied().filter_map(covered).min()
        } else {
            view.voters.reached(covered)
        };
        self.propose_coverage(view, snapshots, horizon.unwrap_or(LOG_START)).await
    }

    /// Before a change of the voters, wait until a majority of the future `voters` covers the horizon. Returns a lock,
    /// and the horizon stands still until that is dropped.
    pub(crate) async fn hold_horizon(&self, voters: &BTreeSet<NodeId>) -> Result<OwnedMutexGuard<()>, MemberError> {
        let guard = self.horizon_lock.clone().lock_owned().await;
        let deadline = Instant::now() + COVER_TIME;
        // An earlier leader may have raised the horizon in an entry that is not applied here yet.
        let is_state_current = self.wait_applied(self.confirmed_index().await?, deadline).await;
        if !is_state_current {
            return Err(MemberError::InProgress);
        }
        while Instant::now() < deadline {
            let view = self.view(self.silence_max);
            let horizon = self.state().horizon();
            let voters_covering_horizon = voters.intersection(&view.covering).count();
            if voters_covering_horizon > voters.len() / 2 {
                return Ok(guard);
            }
            // Have the data nodes write snapshots that cover the horizon, and record those in the state.
            let snapshots = self.newer_snapshots(&view, horizon).await;
            self.propose_coverage(&view, snapshots, horizon).await?;
            sleep(COVER_INTERVAL).await;
        }
        Err(MemberError::InProgress)
    }

    /// The entry names the membership of `view`, and is refused if the membership has changed since.
    async fn propose_coverage(
        &self,
        view: &MembershipView,
        snapshots: BTreeMap<NodeId, LogIndex>,
        horizon: LogIndex,
    ) -> Result<(), TryError> {
        if snapshots.is_empty() && horizon <= self.state().horizon() {
            return Ok(());
        }
        let membership = LogIndex(view.entry.map_or(0, |entry| entry.index));
        self.propose_own(NodeCommand::Cover(Coverage { membership, snapshots, horizon })).await.map(drop)
    }

    /// The log contains the horizon too, but a witness with a full disk cannot accept the entry that would let it free
    /// space.
    pub(super) async fn keep_sending_horizon(&self) {
        loop {
            let view = self.next_round().await;
            let peers = &self.parts.peers;
            let horizon = self.state().horizon();
            let mut witnesses = peers.others();
            witnesses.retain(|(node, _)| view.witnesses.contains(node));
            join_all(witnesses.into_iter().map(|node| peers.ask::<_, ()>(node, HORIZON, &horizon, ANSWER_TIME))).await;
        }
    }
}
