//! What a replica knows about itself and the cluster: its role, its progress, the other members, and the free space.
//!
//! No method here waits, or asks another node.

use super::{Replica, leader_of};
use crate::base::clock::{self};
use crate::members::progress;
use keelfs_base::bugs::{self, Bug};
use keelfs_base::timing::ELECTION_TIMEOUT_MAX;
use keelfs_fs::{ClusterTime, LogIndex};
use keelfs_net::NodeId;
use keelfs_protocol::ReplicaStatus;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::time::{Duration, Instant};

impl Replica {
    pub fn status(&self) -> ReplicaStatus {
        let state = self.parts.published.state();
        let metrics = self.parts.metrics.now();
        ReplicaStatus {
            role: format!("{:?}", metrics.state).to_lowercase(),
            term: metrics.current_term,
            leader: leader_of(&metrics),
            last_log: metrics.last_log_index.unwrap_or(0),
            applied: state.applied().0,
            state_hash: format!("{:032x}", state.hash()),
            snapshot: metrics.snapshot.map_or(0, |id| id.index),
            purged: metrics.purged.map_or(0, |id| id.index),
            log_bytes: self.parts.log.bytes_on_disk(),
            compared: self.compared.lock().clone(),
            scrub: self.scrub.status(&self.parts),
            free_bytes: self.parts.disks.free_space().free,
            storage_full: self.parts.disks.refuses_writes(),
        }
    }

    /// The state's hash after entry `index`, if that is one of the last 65,536 applied here.
    pub fn hash_at(&self, index: LogIndex) -> Option<u128> {
        self.parts.published.hash_at(index)
    }

    /// The index of the last entry that this node holds for good: it is applied here, and durable in this node's log.
    pub fn holds(&self) -> LogIndex {
        let durable = self.parts.log.state().durable.map_or(0, |id| id.index);
        self.parts.published.applied().min(LogIndex(durable))
    }

    /// Whether this node has been in contact with a working leader within this time. A leader must have had responses
    /// of a majority. A leader with a slow disk counts as working.
    pub fn hears_leader(&self, within: Duration) -> bool {
        let metrics = self.parts.metrics.now();
        if !metrics.state.is_leader() {
            return self.parts.peers.hears_leader(within);
        }
        let responding = progress::responding(&metrics, within);
        self.parts.voters().have_majority(|node| responding.contains(&node))
    }

    /// Leader only: the members that respond, and have the whole log.
    pub fn members_up_to_date(&self) -> BTreeSet<NodeId> {
        let metrics = self.parts.metrics.now();
        let mut members = progress::responding(&metrics, ELECTION_TIMEOUT_MAX);
        members.retain(|node| progress::lag(&metrics, *node) == Some(0));
        members
    }

    /// The cluster time now, if this node leads: the stamp that a proposal would get.
    pub fn cluster_time(&self) -> Option<ClusterTime> {
        let leader = self.leading().ok()?;
        if bugs::is_enabled(Bug::WallClockExpiry) {
            return Some(clock::from_wall(clock::wall()));
        }
        Some(self.clock.peek(leader.term, self.parts.published.state().cluster_time(), Instant::now()))
    }

    /// Whether this node lags behind because its disk is full, so that its state is old.
    pub fn lags_behind(&self) -> bool {
        self.parts.disks.lags_behind()
    }

    /// The addresses of the members, learners included, as far as they are known.
    pub fn members(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.parts.peers.addresses()
    }

    /// Request a pass of the scrub at full speed. The pass is done when [`crate::ScrubStatus::demand_done`] has reached
    /// the returned number. `None`: too many passes are waiting.
    pub fn scrub(&self, repair: bool) -> Option<u64> {
        self.scrub.request_pass(repair)
    }

    /// The bytes that can still be written. A leader returns what the disks of a majority have space for. Any other
    /// node knows only its own disk.
    pub fn writable_bytes(&self) -> u64 {
        match self.leading() {
            Ok(_) => self.parts.disks.writable(&self.parts.voters()).unwrap_or(0),
            Err(_) => self.parts.disks.free_space().free,
        }
    }

    /// The free bytes for `df`. Unlike in [`Replica::writable_bytes`], a leader without a majority reports its own
    /// disk, as any other node does: an outage must not look like a full disk.
    pub fn free_bytes(&self) -> u64 {
        let of_majority = self.leading().ok().and_then(|_| self.parts.disks.writable(&self.parts.voters()));
        of_majority.unwrap_or_else(|| self.parts.disks.free_space().free)
    }

    /// Leader only: the bytes that the leader can promise to mounts with write-behind. Unlike
    /// [`Replica::writable_bytes`], they must also fit on the witnesses, which have to keep the data if another node
    /// fails.
    pub fn reservable_bytes(&self) -> u64 {
        // As in `writable_bytes`, the proposals that are not in the log yet are not subtracted.
        let bytes_in_flight = 0;
        self.writable_bytes().min(self.parts.disks.free_on_witnesses(bytes_in_flight))
    }
}
