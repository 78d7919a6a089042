//! The components that all tasks of a replica share.
//!
//! Our log storage, state machine and network need them. So they are created before openraft starts, and none of them
//! holds a handle of openraft.

use super::base::errors::FirstFailure;
use super::base::giving_way::GivingWay;
use super::base::published::Published;
use super::base::syncs::Syncs;
use super::base::types::SharedMetrics;
use super::base::views::Views;
use super::leases::Leases;
use super::members::admission::AdmissionControl;
use super::members::catching_up::CatchingUp;
use super::members::connectivity::Connectivity;
use super::members::disks::Disks;
use super::members::distances::Distances;
use super::members::downtime::Downtime;
use super::members::progress;
use super::members::recent_commits::RecentCommits;
use super::members::retention::Retention;
use super::members::voters::Voters;
use super::peers::Peers;
use keelfs_fs::LogIndex;
use keelfs_log::Log;
use keelfs_net::NodeId;
use std::collections::BTreeSet;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::{Mutex, watch};
use tokio_util::sync::CancellationToken;

pub struct Parts {
    pub own: NodeId,
    pub log: Log,
    /// The index of the entry that was last appended to the log.
    pub appended: watch::Sender<u64>,
    pub peers: Arc<Peers>,
    pub admission: Arc<AdmissionControl>,
    pub metrics: SharedMetrics,
    pub published: Arc<Published>,
    pub leases: Leases,
    pub disks: Arc<Disks>,
    pub syncs: Arc<Syncs>,
    pub giving_way: GivingWay,
    pub catching_up: CatchingUp,
    pub recent_commits: RecentCommits,
    pub connectivity: Connectivity,
    pub distances: Distances,
    pub downtime: Downtime,
    pub views: Views,
    pub retention: Retention,
    /// Keeps the freeing of disk space apart from the install of a peer's Raft snapshot. An install stores bodies
    /// before it publishes the state that refers to them. Without this lock, those bodies would look dead, and would be
    /// freed.
    pub space: Arc<Mutex<()>>,
    pub failure: FirstFailure,
    /// Cancelled when the replica stops.
    pub stop: CancellationToken,
}

impl Parts {
    /// The other members of the newest membership that this node has heard of, so that a node that lags also finds the
    /// members that have joined meanwhile.
    pub fn current_peers(&self) -> Vec<(NodeId, SocketAddr)> {
        self.admission.nodes(&self.peers).into_iter().filter(|(node, _)| *node != self.own).collect()
    }

    pub fn voters(&self) -> Voters {
        self.metrics.read(|metrics| Voters::of(&metrics.membership_config))
    }

    pub fn witnesses(&self) -> BTreeSet<NodeId> {
        let state = self.published.state();
        let membership = self.metrics.membership();
        membership.nodes().map(|(node, _)| *node).filter(|node| state.is_witness(*node)).collect()
    }

    /// Whether this node must have the body of this entry, according to the published state.
    pub fn needs_body(&self, index: LogIndex) -> bool {
        let state = self.published.state();
        index >= self.retention.first_needed(&state) && state.refers_to(index)
    }

    /// See [`progress::successor`]. A witness is chosen only if no data node qualifies.
    pub fn successor(&self, within: Duration, able: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let metrics = self.metrics.now();
        let state = self.published.state();
        let is_able_data_node = |node| able(node) && !state.is_witness(node);
        let data_node = progress::successor(&metrics, &self.distances, within, is_able_data_node);
        data_node.or_else(|| progress::successor(&metrics, &self.distances, within, able))
    }
}
