//! The methods of a replica that serve only monitoring.

use super::Replica;
use crate::base::blocking::compute;
use crate::base::syncs::HUNG_TIME;
use crate::leases::{FarReaders, LeaseCounts};
use crate::members::catching_up::CatchUp;
use crate::members::progress;
use keelfs_base::telemetry::timings::Histogram;
use keelfs_fs::LogIndex;
use keelfs_net::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

#[derive(Clone, Debug)]
pub struct Gauges {
    /// When the newest Raft snapshot was written.
    pub snapshot_time: Option<SystemTime>,
    /// The bytes of log that a restart would replay.
    pub log_bytes_since_snapshot: u64,
    /// How long the log's disk took to sync.
    pub syncs: Histogram,
    pub leases: LeaseCounts,
    /// On the leader: for each other member, the time since its last response. Members that have never responded to
    /// this leader are left out.
    pub silences: Vec<(NodeId, Duration)>,
}

impl Replica {
    /// The members that lack much data, as far as this node knows.
    pub fn catching_up(&self) -> BTreeMap<NodeId, CatchUp> {
        self.parts.catching_up.all()
    }

    /// The members that respond, and are neither full nor far behind. `None`: this node does not lead, and so cannot
    /// know.
    pub fn ready_members(&self) -> Option<BTreeSet<NodeId>> {
        if self.leading().is_err() {
            return None;
        }
        let membership = self.view(self.silence_max);
        Some(membership.ready)
    }

    /// For each other member, for how long large messages of this node have not reached it. Zero: they do.
    pub fn link_down_times(&self) -> BTreeMap<NodeId, Duration> {
        self.parts.connectivity.down_times(&self.parts.admission)
    }

    pub fn far_readers(&self) -> FarReaders {
        self.parts.leases.far_readers()
    }

    pub fn disk_hangs(&self) -> bool {
        self.parts.syncs.stalled_time() > HUNG_TIME
    }

    /// Call this after a read of the body of entry `index` has failed. If the body is damaged, the status of this node
    /// then says so.
    pub async fn examine_body(&self, index: LogIndex) {
        self.scrub.examine(&self.parts, index).await;
    }

    /// When the scrub last finished verifying all stored data, in seconds since 1970.
    pub fn scrub_ended_seconds(&self) -> Option<u64> {
        self.scrub.ended_seconds()
    }

    pub fn gauges(&self) -> Gauges {
        let snapshot_index = self.parts.metrics.now().snapshot.map_or(0, |id| id.index);
        Gauges {
            // `snapshot_time` may wait for the disk.
            snapshot_time: compute(|| self.parts.log.snapshot_time()),
            log_bytes_since_snapshot: self.parts.log.bytes_since(snapshot_index),
            // The log times only one kind of operation, so there is at most one histogram.
            syncs: self.parts.log.syncs().histograms().next().map(|(_, histogram)| histogram).unwrap_or_default(),
            leases: self.parts.leases.leaseholders(),
            silences: progress::silences(&self.parts.metrics.now()).collect(),
        }
    }
}
