//! The parts of a replica that exist before Raft starts. All later ones use them.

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
    pub catching_up: CatchingUp,
    pub downtime: Downtime,
    pub views: Views,
    pub retention: Retention,
    /// Locked while the log contains bodies to which the published state does not refer yet. Then nothing may be
    /// reclaimed.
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
        self.metrics.membership().nodes().map(|(node, _)| *node).filter(|node| state.is_witness(*node)).collect()
    }

    /// Whether this node must have the body of this entry, according to the published state.
    pub fn needs_body(&self, index: LogIndex) -> bool {
        let state = self.published.state();
        index >= self.retention.first_needed(&state) && state.refers_to(index)
    }

    /// As [`progress::successor`]. A witness is the last choice.
    pub fn successor(&self, within: Duration, able: impl Fn(NodeId) -> bool) -> Option<NodeId> {
        let (metrics, state) = (self.metrics.now(), self.published.state());
        let data_node = progress::successor(&metrics, within, |node| able(node) && !state.is_witness(node));
        data_node.or_else(|| progress::successor(&metrics, within, able))
    }
}
