//! How well this node's disk keeps up.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// A disk that completes nothing for so long is not merely slow.
pub const HUNG_TIME: Duration = Duration::from_secs(8);

#[derive(Default)]
pub struct Syncs(Mutex<SyncStatus>);

#[derive(Default)]
struct SyncStatus {
    unsynced_bytes: usize,
    /// Since when appends wait, and none was completed.
    stalled_since: Option<Instant>,
    election_end: Option<Instant>,
}

impl Syncs {
    pub fn begin_append(&self, bytes: usize) {
        let mut status = self.0.lock();
        status.unsynced_bytes += bytes;
        status.stalled_since.get_or_insert_with(Instant::now);
    }

    pub fn end_append(&self, bytes: usize) {
        let mut status = self.0.lock();
        status.unsynced_bytes -= bytes;
        status.stalled_since = (status.unsynced_bytes > 0).then(Instant::now);
    }

    pub fn unsynced_bytes(&self) -> usize {
        self.0.lock().unsynced_bytes
    }

    pub fn stalled_time(&self) -> Duration {
        self.0.lock().stalled_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// An election takes three syncs in a row. If that is longer than an election timeout, each campaign would end the
    /// one before it.
    pub fn note_vote(&self, sync_time: Duration) {
        self.0.lock().election_end = Some(Instant::now() + HUNG_TIME.min(3 * sync_time));
    }

    /// Whether the election of this node's last vote may still wait for disks.
    pub fn may_delay_election(&self) -> bool {
        self.0.lock().election_end.is_some_and(|end| Instant::now() < end)
    }
}
