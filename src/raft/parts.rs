//! The components that all tasks of a replica share.
//!
//! openraft is started with our log storage, state machine and network, and these three need the log, the peers and the
//! leases. So all components here are created before openraft starts, and none of them holds a handle of openraft.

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

/// The shared components of one replica.
pub struct Parts {
    /// The id of this node.
    pub own: NodeId,
    pub log: Log,
    /// The index of the entry that was last appended to the log.
    pub appended: watch::Sender<u64>,
    /// The addresses of the other nodes, and the connections to them.
    pub peers: Arc<Peers>,
    /// Checks the processes of other nodes, and knows whether this process may vote yet.
    pub admission: Arc<AdmissionControl>,
    /// openraft's status: this node's role, the membership, and the progress of followers.
    pub metrics: SharedMetrics,
    /// The newest state, which queries read.
    pub published: Arc<Published>,
    pub leases: Leases,
    /// The free space on the members' disks.
    pub disks: Arc<Disks>,
    /// How long this node's writes to its log take.
    pub syncs: Arc<Syncs>,
    /// Whether this node lets other nodes lead, because it was a bad leader.
    pub giving_way: GivingWay,
    /// How much data the members that are far behind still lack.
    pub catching_up: CatchingUp,
    /// What every member should have by now.
    pub recent_commits: RecentCommits,
    /// Which other members this node reaches.
    pub connectivity: Connectivity,
    /// How far away the other members are.
    pub distances: Distances,
    /// Tells a new leader how much time has passed since the last entry.
    pub downtime: Downtime,
    /// The older states that backups read.
    pub views: Views,
    /// Knows from which index on this node must keep bodies. A witness keeps only recent ones.
    pub retention: Retention,
    /// Keeps the freeing of disk space apart from the install of a peer's Raft snapshot: each holds this lock. An
    /// install stores bodies before it publishes the state that refers to them. Without the lock, those bodies would
    /// look unused, and would be freed.
    pub space: Arc<Mutex<()>>,
    /// The error that has ended the replica, once there is one.
    pub failure: FirstFailure,
    /// Cancelled when the replica stops.
    pub stop: CancellationToken,
}

impl Parts {
    /// The other members and their addresses. If a peer has sent a newer membership than this node's log contains, the
    /// newer one is used, so that a node that lags also finds the members that have joined meanwhile.
    pub fn current_peers(&self) -> Vec<(NodeId, SocketAddr)> {
        self.admission.nodes(&self.peers).into_iter().filter(|(node, _)| *node != self.own).collect()
    }

    pub fn voters(&self) -> Voters {
        self.metrics.read(|metrics| Voters::of(&metrics.membership_config))
    }

    /// The members that are witnesses.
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

    /// The voter that should lead after this node, as [`progress::successor`] chooses it among those that have
    /// responded within the time `within`, and fulfil the caller's condition `able`. A witness is chosen only if no
    /// data node qualifies.
    pub fn successor(&self, within: Duration, able: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let metrics = self.metrics.now();
        let state = self.published.state();
        let is_able_data_node = |node| able(node) && !state.is_witness(node);
        let data_node = progress::successor(&metrics, &self.distances, within, is_able_data_node);
        data_node.or_else(|| progress::successor(&metrics, &self.distances, within, able))
    }
}
