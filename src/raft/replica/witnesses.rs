//! Witnesses: voters with the log and the state, which keep a body only until enough data nodes have it.
//!
//! In this file, a snapshot is always a Raft snapshot, and a body is *live* while a file refers to it.
//!
//! A witness frees all bodies up to a log index, the *horizon*, and treats later bodies as every node does. A data node
//! *covers* the entries up to its newest snapshot. One rule keeps every live body on a majority of the disks: **the
//! data nodes that cover the horizon are a majority of the voters.** The leader checks the rule when it raises the
//! horizon and when it changes the voters, and does only one of these at a time.
//!
//! For example, the snapshots of two data nodes are at the entries 900 and 700, and the third voter is a witness. A
//! majority needs both data nodes, so the leader raises the horizon to 700, and the witness frees the bodies up to
//! there.
//!
//! The leader asks the data nodes for the indexes of their snapshots, and proposes an entry with these indexes and the
//! new horizon. So the state records what each data node covers, also while that node is down.
//!
//! A witness must be able to lead: after the loss of one data node, the witness may have entries that the remaining
//! data node lacks.
//!
//! Decision: a data node covers only its snapshot, and not all entries that it has acknowledged. Otherwise:
//!
//! 1. A data node has its snapshot at entry 700, and acknowledges the entries up to 900. The horizon rises to 900, and
//!    the witness frees the bodies up to there.
//! 2. The data node restarts, and has applied only the entries up to 700. The witness leads.
//! 3. The data node [installs](crate::repair::install) the witness's snapshot. It cannot know that its own entries 701
//!    to 900 are committed, so it must fetch their bodies. The fetch fails, because the witness has freed them.

use super::Replica;
use crate::base::blocking::blocking;
use crate::base::pauses::until_next;
use crate::members::changes::{MemberError, MembershipView};
use crate::peers::messages::{COVERED, HORIZON};
use crate::storage::snapshot;
use futures_util::future::{BoxFuture, join_all};
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{Coverage, LogIndex, NodeCommand};
use keelfs_net::NodeId;
use keelfs_protocol::TryError;
use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;
use tokio::time::sleep;

/// How often each task checks what is due.
const INTERVAL: Duration = Duration::from_millis(500);
/// How long a member may take to respond.
const ANSWER_TIME: Duration = Duration::from_secs(1);
/// How long a change of the voters waits for snapshots, and how often it asks for them.
const COVER_TIME: Duration = Duration::from_secs(3);
const COVER_INTERVAL: Duration = Duration::from_millis(100);
/// The pause after a witness has tried to transfer leadership. If the successor reaches no majority, each try costs an
/// election.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);
/// Counting the bytes that a witness keeps may be slow. The pause after a count lasts so many times as long as the
/// count has taken.
const COUNT_PAUSE_FACTOR: u32 = 50;

impl Replica {
    pub fn is_witness(&self) -> bool {
        // Only a witness has a horizon of its own.
        self.parts.retention.horizon(&self.state()).is_some()
    }

    /// The members that are witnesses.
    pub fn witnesses(&self) -> BTreeSet<NodeId> {
        self.parts.witnesses()
    }

    /// The bytes of the live bodies above the horizon. `None`: this node is a data node.
    pub fn kept_bytes(&self) -> Option<u64> {
        self.is_witness().then(|| self.kept_bytes.load(Relaxed))
    }

    /// On a witness: the address of a data node that can probably answer reads, preferably the leader. `None`: there is
    /// none, or this node is a data node itself.
    pub fn data_node(&self) -> Option<SocketAddr> {
        if !self.is_witness() {
            return None;
        }
        let state = self.state();
        let is_data_node = |node| !state.is_witness(node);
        let leader = self.leader().borrow().filter(|leader| is_data_node(*leader));
        let node = leader.or_else(|| self.parts.successor(self.silence_max, is_data_node))?;
        self.address(node)
    }

    /// Run all background tasks for witnesses, until the future is dropped.
    ///
    /// Raising the horizon and announcing it are separate tasks. The entry that raises it may wait for a witness whose
    /// disk is full, and that witness must still be told the current horizon, so that it frees space.
    #[inline(never)]
    pub fn tend_witnesses(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            futures_util::join!(self.advance_horizon(), self.announce_horizon(), self.hand_over(), self.count_kept());
        })
    }

    /// Wait for the next interval in which this node leads a cluster with witnesses. Returns what it knows of the
    /// members.
    async fn next_round(&self) -> MembershipView {
        loop {
            until_next(INTERVAL).await;
            if self.leading().is_ok() && !self.witnesses().is_empty() {
                return self.view(self.silence_max);
            }
        }
    }

    /// On the leader: raise the horizon again and again.
    async fn advance_horizon(&self) {
        loop {
            let view = self.next_round().await;
            // After a failure, the next round tries again.
            let _ = self.raise_horizon(&view).await;
        }
    }

    /// Ask the data nodes for their snapshots, and raise the horizon to what a majority of the voters covers.
    pub(super) async fn raise_horizon(&self, view: &MembershipView) -> Result<(), TryError> {
        // The horizon is computed for one set of voters, so wait until the membership is committed.
        if !view.committed {
            return Ok(());
        }
        // Every node covers the index 0, so this only asks for the existing snapshots, and no node begins a new one.
        let wanted = LogIndex(0);
        let snapshots = self.newer_snapshots(view, wanted).await;
        let _no_change_of_voters = self.horizon_lock.lock().await;
        let state = self.state();
        // A data node that has reported no newer snapshot covers what the state has recorded for it.
        let covered = |node| snapshots.get(&node).copied().or(state.covered_by(node));
        let horizon = if bugs::is_enabled(Bug::HorizonSkipsSilentNode) {
            // A deliberate bug for the simulation: silent data nodes are ignored, so too few disks may have a body.
            view.responding.iter().copied().filter_map(covered).min()
        } else {
            // The highest index that a majority of the voters covers.
            view.voters.reached(covered)
        };
        // If no majority covers anything, the index 0 leaves the horizon where it is.
        self.propose_coverage(view, snapshots, horizon.unwrap_or(LogIndex(0))).await
    }

    /// Before a change of the voters, wait until a majority of the future `voters` covers the horizon. Returns a lock,
    /// and the horizon stands still until that is dropped.
    pub(super) async fn hold_horizon(&self, voters: &BTreeSet<NodeId>) -> Result<OwnedMutexGuard<()>, MemberError> {
        let guard = self.horizon_lock.clone().lock_owned().await;
        let deadline = Instant::now() + COVER_TIME;
        // An earlier leader may have raised the horizon in an entry that is not applied here yet. So first apply all
        // committed entries. If that takes too long, the horizon is not known, and the change must be tried again.
        let is_state_current = self.wait_applied(self.confirmed_index().await?, deadline).await;
        while is_state_current && Instant::now() < deadline {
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

    /// Ask the responding data nodes for the indexes of their snapshots. Returns the indexes that are higher than those
    /// recorded in the state. Nodes that do not cover `wanted` begin a snapshot.
    async fn newer_snapshots(&self, view: &MembershipView, wanted: LogIndex) -> BTreeMap<NodeId, LogIndex> {
        let data_nodes = view.responding.difference(&view.witnesses).copied();
        let asked = data_nodes.map(|node| async move {
            let snapshot = self.snapshot_of(node, wanted).await?;
            let known = self.state().covered_by(node)?;
            (snapshot > known).then_some((node, snapshot))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The result of [`Replica::cover`] on `node`, which may be this node. `None`: the call has failed.
    async fn snapshot_of(&self, node: NodeId, wanted: LogIndex) -> Option<LogIndex> {
        if node == self.id() {
            return self.cover(wanted).await.ok();
        }
        let address = self.address(node)?;
        let (snapshot, _) = self.parts.peers.ask((node, address), COVERED, &wanted, ANSWER_TIME).await.ok()?;
        Some(snapshot)
    }

    /// Returns the index of this node's newest snapshot. Begins another snapshot if the index is below `wanted`.
    pub(super) async fn cover(&self, wanted: LogIndex) -> io::Result<LogIndex> {
        // A deliberate bug for the simulation: all applied and durable entries count as covered, even without a
        // snapshot.
        if bugs::is_enabled(Bug::HorizonAtMatchedIndex) {
            return Ok(self.holds());
        }
        let log = self.parts.log.clone();
        let newest = blocking(move || snapshot::newest(&log)).await?;
        let covered = LogIndex(newest.map_or(0, |meta| meta.last.index));
        // A snapshot contains only applied entries, so a new one is of use only once `wanted` is applied.
        if covered < wanted && wanted <= self.parts.published.applied() {
            // openraft ignores this while it builds a snapshot. An error means that it has stopped.
            let _ = self.raft.trigger().snapshot().await;
        }
        Ok(covered)
    }

    /// Propose an entry that records these indexes of snapshots and this horizon, unless it would change nothing. The
    /// entry names the membership of `view`, and is refused if the membership has changed since.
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

    /// On the leader: send the horizon to the witnesses again and again. The log contains the horizon too, but a
    /// witness with a full disk cannot accept the entry that would let it free space.
    async fn announce_horizon(&self) {
        loop {
            let view = self.next_round().await;
            let peers = &self.parts.peers;
            let horizon = self.state().horizon();
            let mut witnesses = peers.others();
            witnesses.retain(|(node, _)| view.witnesses.contains(node));
            join_all(witnesses.into_iter().map(|node| peers.ask::<_, ()>(node, HORIZON, &horizon, ANSWER_TIME))).await;
        }
    }

    /// On a witness that leads: transfer leadership as soon as a data node can take it. A witness usually has the
    /// slowest machine, and cannot defragment files.
    async fn hand_over(&self) {
        loop {
            self.next_round().await;
            if !self.is_witness() {
                continue;
            }
            // The transfer needs votes, and a voter gives none for a moment after its restart.
            self.wait_for_restarted_voters().await;
            // It is not enough that the successor does not count as dead yet: it must have responded more recently.
            let responded_within = self.silence_max / 2;
            let view = self.view(responded_within);
            let is_able =
                |node| !view.witnesses.contains(&node) && view.has_caught_up(node) && self.parts.disks.has_space(node);
            if let Some(successor) = self.parts.successor(responded_within, is_able) {
                tracing::info!("this leader is a witness: transferring leadership to node {successor}");
                // Fails only if Raft has stopped.
                let _ = self.transfer_leader(successor).await;
                sleep(HAND_OVER_PAUSE).await;
            }
        }
    }

    /// On a witness: keep the number for [`Replica::kept_bytes`] up to date.
    async fn count_kept(&self) {
        // The range of entries whose live bodies were counted last: from just above the horizon to the last applied
        // entry. While that range stays the same, so does the result.
        let mut counted = None;
        loop {
            until_next(INTERVAL).await;
            let state = self.state();
            let began = Instant::now();
            let first = self.parts.retention.first_needed(&state);
            let range = (first, state.applied());
            if !self.is_witness() || counted == Some(range) {
                continue;
            }
            let log = self.parts.log.clone();
            let length = move |index: LogIndex| log.body_length(index.0).map(u64::from);
            if let Ok(bytes) = blocking(move || Ok(state.live_bodies(first).filter_map(length).sum())).await {
                self.kept_bytes.store(bytes, Relaxed);
                counted = Some(range);
            }
            sleep(COUNT_PAUSE_FACTOR * began.elapsed()).await;
        }
    }
}
