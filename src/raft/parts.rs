//! The components that all tasks of a replica share.
//!
//! openraft is started with our log storage, state machine and network, and these need the log, the peers and the
//! leases. So those components are created before Raft starts, and none of them holds a handle of Raft.

use super::base::errors::FirstFailure;
use super::base::published::Published;
use super::base::syncs::Syncs;
use super::base::types::SharedMetrics;
use super::base::views::Views;
use super::leases::Leases;
use super::members::admission::AdmissionControl;
use super::members::catching_up::CatchingUp;
use super::members::disks::Disks;
use super::members::downtime::Downtime;
use super::members::progress;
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

/// The shared components of one replica. The module of each type explains it.
pub struct Parts {
    /// The id of this node.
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
    pub catching_up: CatchingUp,
    pub downtime: Downtime,
    pub views: Views,
    pub retention: Retention,
    /// Whoever reclaims disk space holds this lock. So does the install of a snapshot, while the log contains bodies to
    /// which the published state does not refer yet, and which must not be reclaimed.
    pub space: Arc<Mutex<()>>,
    pub failure: FirstFailure,
    /// Cancelled when the replica stops.
    pub stop: CancellationToken,
}

impl Parts {
    /// The other members, including those that have joined since this node fell behind.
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

    /// The voter that should lead after this node ([`progress::successor`]). A witness is the last choice.
    pub fn successor(&self, within: Duration, able: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let metrics = self.metrics.now();
        let state = self.published.state();
        let data_node = progress::successor(&metrics, within, |node| able(node) && !state.is_witness(node));
        data_node.or_else(|| progress::successor(&metrics, within, able))
    }
}
