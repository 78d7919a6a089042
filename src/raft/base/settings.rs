//! Settings: Raft's timing, and how much of the log is kept.

use anyhow::Context;
use keelfs_base::limits::{SCRUB_BYTES_PER_SECOND, SNAPSHOT_AFTER_BYTES};
use keelfs_base::timing::{ELECTION_TIMEOUT_MAX, ELECTION_TIMEOUT_MIN, HEARTBEAT_INTERVAL};
use openraft::{Config, SnapshotPolicy};
use std::sync::Arc;
use std::time::Duration;

/// The most messages that wait for openraft's *core*, the task that runs the Raft algorithm.
const CORE_QUEUE_MAX: u64 = 8192;

/// Raft's timing. Only tests change the defaults.
///
/// When heartbeats stop, a follower waits twice before it starts an election (openraft, `ElectionDeadline`):
///
/// 1. It observes its voter lease, which lasts for `election_max` after the last heartbeat.
/// 2. It then waits for a random time between `election_min` and `election_max`, unless it knows that the leader's
///    process has ended (`replica::succession`).
///
/// With the defaults, the two waits take 1.4 to 1.8 s together.
///
/// A slow disk does not delay heartbeats: a follower registers a heartbeat before it writes, and a leader sends
/// heartbeats while it writes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Timing {
    pub heartbeat: Duration,
    pub election_min: Duration,
    pub election_max: Duration,
}

impl Default for Timing {
    fn default() -> Timing {
        Timing { heartbeat: HEARTBEAT_INTERVAL, election_min: ELECTION_TIMEOUT_MIN, election_max: ELECTION_TIMEOUT_MAX }
    }
}

/// When a Raft snapshot is written, and how much of the log is kept. Only tests change the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// A Raft snapshot is due after so many bytes of log.
    pub snapshot_after_bytes: u64,
    /// A purge keeps so many of the entries that a Raft snapshot covers, so that a follower that lags a little can
    /// catch up without a Raft snapshot.
    pub keep_entries: u64,
    /// A purge keeps fewer than `keep_entries` if the log would otherwise keep more than so many bytes.
    pub keep_bytes: u64,
    /// A purge keeps at least so many entries, even if they exceed `keep_bytes`.
    pub keep_entries_min: u64,
    /// 0 turns the scrub off.
    pub scrub_bytes_per_second: u64,
}

impl Default for Tuning {
    fn default() -> Tuning {
        Tuning {
            snapshot_after_bytes: SNAPSHOT_AFTER_BYTES,
            keep_entries: 1000,
            keep_bytes: 16 << 20,
            keep_entries_min: 100,
            scrub_bytes_per_second: SCRUB_BYTES_PER_SECOND,
        }
    }
}

/// Only the timing may vary; keelfs relies on all other values.
pub(crate) fn config(timing: Timing) -> anyhow::Result<Arc<Config>> {
    let config = Config {
        cluster_name: "keelfs".into(),
        heartbeat_interval: timing.heartbeat.as_millis() as u64,
        election_timeout_min: timing.election_min.as_millis() as u64,
        election_timeout_max: timing.election_max.as_millis() as u64,
        // A node that is cut off must not raise the term.
        enable_pre_vote: Some(true),
        // Elections are enabled after the admission.
        enable_elect: false,
        // A restarted leader would otherwise try to lead again, without waiting for its admission.
        enable_leader_restore: Some(false),
        // A follower must never lose entries that it has acknowledged.
        allow_log_reversion: Some(false),
        // `storage::housekeeping` triggers all Raft snapshots and purges, so openraft must begin none by itself.
        snapshot_policy: SnapshotPolicy::Never,
        // openraft would purge the entries that a Raft snapshot covers, except for so many. This value keeps them all.
        max_in_snapshot_log_to_keep: u64::MAX,
        api_channel_size: Some(CORE_QUEUE_MAX),
        ..Config::default()
    };
    Ok(Arc::new(config.validate().context("raft's timing does not fit together")?))
}
