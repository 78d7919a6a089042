//! Settings: Raft's timing, and how much of the log is kept.

use anyhow::Context;
use keelfs_base::limits::{SCRUB_BYTES_PER_SECOND, SNAPSHOT_AFTER_BYTES};
use keelfs_base::timing::{ELECTION_TIMEOUT_MAX, ELECTION_TIMEOUT_MIN, HEARTBEAT_INTERVAL};
use openraft::{Config, SnapshotPolicy};
use std::sync::Arc;
use std::time::Duration;

/// The most messages that wait for openraft's core.
const CORE_QUEUE_MAX: u64 = 8192;

/// Raft's timing. Only tests change the defaults.
///
/// A follower starts an election after a lease of `election_max` without a heartbeat, plus a random time between
/// `election_min` and `election_max` (openraft, `ElectionDeadline`). With the defaults this is 1.4 to 1.8 s after the
/// last heartbeat, and the first of four followers starts after about 1.5 s. A slow disk does not prolong this time: a
/// follower registers a heartbeat before it writes, and a leader sends heartbeats while it writes. If the process of the
/// leader has ended, only the lease counts (`replica::succession`).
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

/// When a snapshot is written, and how much of the log is kept. Only tests change the defaults.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Tuning {
    /// A snapshot is due after so many bytes of log.
    pub snapshot_after_bytes: u64,
    /// The entries that are kept before the last applied one and the snapshot, …
    pub keep_entries: u64,
    /// … up to so many bytes of log, …
    pub keep_bytes: u64,
    /// … but at least so many entries.
    pub keep_entries_min: u64,
    /// How fast the daily scrub reads; 0: there is none.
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

/// openraft's configuration: what is not the timing is never to be set otherwise.
pub(crate) fn config(timing: Timing) -> anyhow::Result<Arc<Config>> {
    let config = Config {
        cluster_name: "keelfs".into(),
        heartbeat_interval: timing.heartbeat.as_millis() as u64,
        election_timeout_min: timing.election_min.as_millis() as u64,
        election_timeout_max: timing.election_max.as_millis() as u64,
        enable_pre_vote: Some(true),
        // Not before others have looked at this process: see `members::admission`.
        enable_elect: false,
        // That campaign would not wait for the admission either.
        enable_leader_restore: Some(false),
        allow_log_reversion: Some(false),
        // Snapshots and purges are for the housekeeping.
        snapshot_policy: SnapshotPolicy::Never,
        max_in_snapshot_log_to_keep: u64::MAX,
        api_channel_size: Some(CORE_QUEUE_MAX),
        ..Config::default()
    };
    Ok(Arc::new(config.validate().context("raft's timing does not fit together")?))
}
