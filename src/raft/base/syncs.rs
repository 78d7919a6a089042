//! How well this node's disk keeps up.
//!
//! A follower whose disk hangs refuses heartbeats, so that the leader does not count it as healthy. A leader whose disk
//! hangs transfers leadership.

use parking_lot::Mutex;
use std::time::{Duration, Instant};

/// A disk that completes no append for so long counts as hung.
pub const HUNG_TIME: Duration = Duration::from_secs(8);

#[derive(Default)]
pub struct Syncs(Mutex<SyncStatus>);

#[derive(Default)]
struct SyncStatus {
    unsynced_bytes: usize,
    /// Since when appends have waited without any of them completing. `None`: no append waits.
    stalled_since: Option<Instant>,
    /// See [`Syncs::delay_next_election`]. `None`: this node has saved no vote since its start.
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
        // The disk has made progress, so the time of the remaining appends counts from now.
        status.stalled_since = (status.unsynced_bytes > 0).then(Instant::now);
    }

    pub fn unsynced_bytes(&self) -> usize {
        self.0.lock().unsynced_bytes
    }

    pub fn stalled_time(&self) -> Duration {
        self.0.lock().stalled_since.map_or(Duration::ZERO, |since| since.elapsed())
    }

    /// Put off this node's next election, after saving a vote has taken `sync_time`.
    ///
    /// An election takes three such syncs in a row: the candidate saves its vote, the voters save theirs, and the
    /// winner saves that it has won. On slow disks, that may be longer than the election timeout. Each timeout would
    /// then begin a new election, and end the previous one before it has a winner.
    pub fn delay_next_election(&self, sync_time: Duration) {
        self.0.lock().election_end = Some(Instant::now() + HUNG_TIME.min(3 * sync_time));
    }

    /// Whether the election in which this node last voted may still be waiting for slow disks.
    pub fn is_election_undecided(&self) -> bool {
        self.0.lock().election_end.is_some_and(|end| Instant::now() < end)
    }
}
