//! What only monitoring wants to know about a replica.

use super::Replica;
use crate::base::blocking::compute;
use crate::base::syncs::HUNG_TIME;
use crate::leases::LeaseCounts;
use crate::members::catching_up::CatchUp;
use crate::members::progress;
use keelfs_base::telemetry::timings::Histogram;
use keelfs_fs::LogIndex;
use keelfs_net::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::{Duration, SystemTime};

/// The measurements of a replica at one moment, for metrics.
#[derive(Clone, Debug)]
pub struct Gauges {
    /// When the newest snapshot was written. `None`: there is none.
    pub snapshot_time: Option<SystemTime>,
    /// The bytes of log that a restart would replay.
    pub log_bytes_since_snapshot: u64,
    /// How long the log's disk took to sync.
    pub syncs: Histogram,
    pub leases: LeaseCounts,
    /// On the leader: how long ago each other member has responded. One that never has responded to this leader is
    /// missing.
    pub silences: Vec<(NodeId, Duration)>,
}

impl Replica {
    /// The members that lack much data, as far as this node knows.
    pub fn catching_up(&self) -> BTreeMap<NodeId, CatchUp> {
        self.parts.catching_up.all()
    }

    /// The members that respond, and are neither full nor far behind. Only a leader knows them.
    pub fn ready_members(&self) -> Option<BTreeSet<NodeId>> {
        if self.leading().is_err() {
            return None;
        }
        Some(self.view(self.silence_max).ready)
    }

    /// Whether appends have waited for this node's disk for too long, without any progress.
    pub fn disk_hangs(&self) -> bool {
        self.parts.syncs.stalled_time() > HUNG_TIME
    }

    /// After a failed read: if the body is damaged, the status of this node says so, and names its files.
    pub async fn examine_body(&self, index: LogIndex) {
        self.scrub.examine(&self.parts, index).await;
    }

    /// When a pass of the scrub last ended, since 1970.
    pub fn scrub_ended_seconds(&self) -> Option<u64> {
        self.scrub.ended_seconds()
    }

    pub fn gauges(&self) -> Gauges {
        let snapshot = self.parts.metrics.now().snapshot.map_or(0, |id| id.index);
        Gauges {
            snapshot_time: compute(|| self.parts.log.snapshot_time()),
            log_bytes_since_snapshot: self.parts.log.bytes_since(snapshot),
            syncs: self.parts.log.syncs().histograms().next().map(|(_, histogram)| histogram).unwrap_or_default(),
            leases: self.parts.leases.holders(),
            silences: progress::silences(&self.parts.metrics.now()).collect(),
        }
    }
}
