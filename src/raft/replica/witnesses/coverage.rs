//! The leader asks the data nodes which entries they cover.
//!
//! Decision: a data node covers only its snapshot, and not all entries that it has acknowledged. Otherwise:
//!
//! 1. A data node has its snapshot at entry 700, and acknowledges the entries up to 900. The horizon rises to 900, and
//!    the witness frees the bodies up to there.
//! 2. The data node restarts, and has applied only the entries up to 700. The witness leads.
//! 3. The data node [installs](crate::repair::install) the witness's snapshot. It cannot know that its own entries 701
//!    to 900 are committed, so it must fetch their bodies. The fetch fails, because the witness has freed them.

use crate::base::blocking::blocking;
use crate::members::changes::MembershipView;
use crate::peers::messages::COVERED;
use crate::replica::Replica;
use crate::storage::snapshot;
use futures_util::future::join_all;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::LogIndex;
use keelfs_net::NodeId;
use std::collections::BTreeMap;
use std::io;
use std::time::Duration;

pub(super) const ANSWER_TIME: Duration = Duration::from_secs(1);

impl Replica {
    /// The snapshots of the responding data nodes that are newer than the state records. A node whose snapshot ends
    /// before `wanted` begins a new one.
    pub(super) async fn newer_snapshots(&self, view: &MembershipView, wanted: LogIndex) -> BTreeMap<NodeId, LogIndex> {
        let data_nodes = view.responding.difference(&view.witnesses).copied();
        let asked = data_nodes.map(|node| async move {
            let snapshot = self.snapshot_of(node, wanted).await?;
            let known = self.state().covered_by(node)?;
            (snapshot > known).then_some((node, snapshot))
        });
        join_all(asked).await.into_iter().flatten().collect()
    }

    /// The result of [`Replica::cover`] on `node`, which may be this node.
    async fn snapshot_of(&self, node: NodeId, wanted: LogIndex) -> Option<LogIndex> {
        if node == self.id() {
            return self.cover(wanted).await.ok();
        }
        let address = self.address(node)?;
        let (snapshot, _) = self.parts.peers.ask((node, address), COVERED, &wanted, ANSWER_TIME).await.ok()?;
        Some(snapshot)
    }

    /// Returns the index of this node's newest snapshot. Begins another snapshot if the index is below `wanted`.
    pub(crate) async fn cover(&self, wanted: LogIndex) -> io::Result<LogIndex> {
        if bugs::is_enabled(Bug::HorizonAtMatchedIndex) {
            return Ok(self.holds());
        }
        let log = self.parts.log.clone();
        let newest = blocking(move || snapshot::newest(&log)).await?;
        let covered = LogIndex(newest.map_or(0, |meta| meta.last.index));
        if covered < wanted && wanted <= self.parts.published.applied() {
            // openraft ignores this while it builds a snapshot. An error means that it has stopped.
            let _ = self.raft.trigger().snapshot().await;
        }
        Ok(covered)
    }
}
