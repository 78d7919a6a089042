//! Witnesses: voters that need little disk space, because they keep file data only until enough other nodes have it.
//!
//! A *data node* keeps all live bodies. A *witness* has the log and the state too, but frees all bodies up to a log
//! index, the *horizon*. A data node *covers* the entries up to its newest snapshot, which in this folder always means
//! a Raft snapshot.
//!
//! One rule keeps every live body on a majority of the disks: **the data nodes that cover the horizon are a majority of
//! the voters.** The leader checks the rule when it raises the horizon and when it changes the voters, and does only
//! one of these at a time.
//!
//! For example, the snapshots of two data nodes are at the entries 900 and 700, and the third voter is a witness. A
//! majority needs both data nodes, so the leader raises the horizon to 700.
//!
//! A witness must be able to lead: after the loss of one data node, the witness may have entries that the remaining
//! data node lacks.

mod coverage;
mod horizon;

use super::Replica;
use crate::base::blocking::blocking;
use crate::base::pauses::until_next;
use crate::members::changes::MembershipView;
use futures_util::future::BoxFuture;
use keelfs_fs::LogIndex;
use keelfs_net::NodeId;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::Relaxed;
use std::time::{Duration, Instant};
use tokio::time::sleep;

const INTERVAL: Duration = Duration::from_millis(500);
/// The pause after a witness has tried to transfer leadership. If the successor reaches no majority, each try costs an
/// election.
const HAND_OVER_PAUSE: Duration = Duration::from_secs(10);
/// Counting the bytes that a witness keeps may be slow. The pause after a count lasts so many times as long as the
/// count has taken.
const COUNT_PAUSE_FACTOR: u32 = 50;

impl Replica {
    pub fn is_witness(&self) -> bool {
        self.parts.retention.horizon(&self.state()).is_some()
    }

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
    /// Raising the horizon and sending it are separate tasks. The entry that raises it may wait for a witness whose
    /// disk is full, and that witness must still be told the current horizon, so that it frees space.
    #[inline(never)]
    pub fn tend_witnesses(&self) -> BoxFuture<'_, ()> {
        Box::pin(async move {
            futures_util::join!(
                self.keep_raising_horizon(),
                self.keep_sending_horizon(),
                self.hand_over_to_data_node(),
                self.keep_counting_kept_bytes()
            );
        })
    }

    /// Wait for the next interval in which this node leads a cluster with witnesses.
    async fn next_round(&self) -> MembershipView {
        loop {
            until_next(INTERVAL).await;
            if self.leading().is_ok() && !self.witnesses().is_empty() {
                return self.view(self.silence_max);
            }
        }
    }

    /// On a witness that leads: transfer leadership as soon as a data node can take it. A witness usually has the
    /// slowest machine, and cannot defragment files.
    async fn hand_over_to_data_node(&self) {
        loop {
            self.next_round().await;
            if !self.is_witness() {
                continue;
            }
            self.wait_for_restarted_voters().await;
            // A successor must meet a stricter limit than `silence_max`, because a transfer to a node that has just
            // died would fail.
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

    async fn keep_counting_kept_bytes(&self) {
        // The range of entries whose live bodies were counted last.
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
