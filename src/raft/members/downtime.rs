//! Lets a new leader count the *downtime*, the time without a leader, so that files still expire on time.
//!
//! For example, a file is to expire in ten minutes, and the power fails for an hour. The file should expire when the
//! cluster starts again, and not ten minutes later. But a new leader knows only the stamp of the last entry. An idle
//! cluster has the same problem when its leader fails, because its last entry may be old.
//!
//! So the nodes measure the time since the last entry:
//!
//! 1. Each node remembers the last stamp that it has seen, and when it saw that stamp. Once a second, it writes both to
//!    disk as its *record*, for use after a restart.
//! 2. The stamp plus the time since then is the node's *estimate* of the present cluster time.
//! 3. Before a new leader stamps its first entry, it asks the voters for their estimates. It continues from the latest
//!    time that a majority confirms. So nothing expires early unless a majority of the clocks is wrong.
//!
//! A leader does not ask if it has itself seen a stamp within [`DOWNTIME_MIN`]. That was only a failover, which loses
//! little time.

use crate::base::blocking::{blocking, io_error};
use crate::base::clock::wall;
use crate::base::pauses::until_next;
use crate::base::payload;
use crate::base::published::Published;
use crate::base::types::SharedMetrics;
use keelfs_base::timing::DOWNTIME_MIN;
use keelfs_fs::ClusterTime;
use keelfs_log::Log;
use parking_lot::Mutex;
use serde::{Deserialize, Serialize};
use std::sync::Arc;
use std::time::{Duration, Instant};

const RECORD_EVERY: Duration = Duration::from_secs(1);
/// After a reboot, the wall clock is set from a hardware clock that counts whole seconds, so it may be off by this
/// much. This much is subtracted from a downtime, so that no file expires early.
const WALL_CLOCK_GRAIN: Duration = Duration::from_secs(1);
/// If the wall clock moves by so much against the monotonic clock, somebody has set it.
const JUMP: Duration = Duration::from_millis(100);

#[derive(Clone, Copy, Debug)]
struct SeenStamp {
    term: u64,
    cluster: ClusterTime,
    at: SeenAt,
}

#[derive(Clone, Copy, Debug)]
enum SeenAt {
    /// By this process.
    Monotonic(Instant),
    /// By an earlier process, at this time since 1970.
    Wall(Duration),
}

impl SeenStamp {
    /// Where cluster time would be now if it had gone on.
    fn now(self) -> ClusterTime {
        let passed = match self.at {
            SeenAt::Monotonic(at) => at.elapsed(),
            SeenAt::Wall(at) => since_1970().saturating_sub(at).saturating_sub(WALL_CLOCK_GRAIN),
        };
        ClusterTime(self.cluster.0.saturating_add(passed.as_nanos() as u64))
    }
}

/// The content of the file `log/clock`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClockRecord {
    term: u64,
    cluster: ClusterTime,
    /// When the stamp was seen, since 1970.
    wall: Duration,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum WriteMode {
    /// A power failure may undo the write, and leave the previous record. That does no harm: `cluster` and `wall` have
    /// advanced alike, so both records give the same estimate.
    Unsynced,
    /// The previous record must not remain. One of an earlier term is useless, and one from before the wall clock was
    /// set gives a wrong estimate.
    Durable,
}

/// The record that was last handed to the disk.
#[derive(Clone, Copy)]
struct SavedRecord {
    record: ClockRecord,
    /// The wall clock minus the monotonic clock at that time. It changes when somebody sets the wall clock.
    clock_offset: Duration,
}

impl SavedRecord {
    /// `None`: nothing has changed that is worth a write.
    fn write_needed_for(&self, new: &SavedRecord) -> Option<WriteMode> {
        let was_clock_set = self.clock_offset.abs_diff(new.clock_offset) >= JUMP;
        let is_new_term = self.record.term != new.record.term;
        let has_time_advanced = self.record.cluster != new.record.cluster;
        if was_clock_set || is_new_term {
            Some(WriteMode::Durable)
        } else {
            has_time_advanced.then_some(WriteMode::Unsynced)
        }
    }
}

pub struct Downtime {
    log: Log,
    published: Arc<Published>,
    /// The last entry in the log when this process started. The entries up to there are replayed long after they were
    /// stamped, so their stamps say nothing about the present time.
    last_at_start: u64,
    seen: Mutex<Option<SeenStamp>>,
    saved: Mutex<Option<SavedRecord>>,
    /// The zero of the monotonic clock in [`SavedRecord::clock_offset`].
    started: Instant,
}

impl Downtime {
    /// Must be called before Raft applies anything.
    pub fn new(log: Log, published: Arc<Published>) -> Downtime {
        let record =
            log.read_clock_file().and_then(|bytes| payload::decode_formatted::<ClockRecord>("clock", &bytes).ok());
        let seen =
            record.map(|ClockRecord { term, cluster, wall }| SeenStamp { term, cluster, at: SeenAt::Wall(wall) });
        let last_at_start = log.state().last.map_or(0, |last| last.index);
        Downtime {
            log,
            published,
            last_at_start,
            seen: Mutex::new(seen),
            saved: Mutex::default(),
            started: Instant::now(),
        }
    }

    pub async fn run(&self, metrics: &SharedMetrics) -> ! {
        loop {
            until_next(RECORD_EVERY).await;
            let term = metrics.now().current_term;
            let Some((record, mode)) = self.remember_last_stamp(term) else { continue };
            let log = self.log.clone();
            let written = blocking(move || {
                let bytes = payload::encode_formatted("clock", &record).map_err(io_error)?;
                log.write_clock_file(&bytes, mode == WriteMode::Durable)
            });
            if let Err(e) = written.await {
                tracing::debug!("cannot record the cluster time: {e}");
            }
        }
    }

    /// Returns what must be written to disk, if anything.
    fn remember_last_stamp(&self, term: u64) -> Option<(ClockRecord, WriteMode)> {
        let stamp =
            self.published.last_stamp().filter(|stamp| stamp.term == term && stamp.index > self.last_at_start)?;
        *self.seen.lock() = Some(SeenStamp { term, cluster: stamp.cluster, at: SeenAt::Monotonic(stamp.at) });

        let wall = since_1970();
        let record = ClockRecord { term, cluster: stamp.cluster, wall: wall.saturating_sub(stamp.at.elapsed()) };
        let new = SavedRecord { record, clock_offset: wall.saturating_sub(self.started.elapsed()) };

        let mut saved = self.saved.lock();
        let mode = match *saved {
            Some(previous) => previous.write_needed_for(&new)?,
            None => WriteMode::Durable,
        };
        *saved = Some(new);
        Some((record, mode))
    }

    /// This node's estimate of the present cluster time. `term` is the term of the last stamp that the leader has
    /// applied. `None`: this node has seen no stamp, or its last one is not of `term`.
    ///
    /// The terms must match, because cluster time passes like real time only within a term. Suppose that it stood still
    /// for 2 s between the terms 4 and 5. An estimate from a stamp of term 4 is then 2 s ahead, and the deadlines that
    /// were set in term 5 would pass 2 s early.
    ///
    /// Cost: if all nodes stop within a second after an election, no node may have a record of the new term yet. Then
    /// no node has an estimate, and the downtime is not counted.
    pub fn time_now(&self, term: u64) -> Option<ClusterTime> {
        self.seen.lock().filter(|seen| seen.term == term).map(SeenStamp::now)
    }

    /// Whether this process has seen a stamp of `term` so recently that there was only a failover, and no downtime.
    pub fn has_just_seen(&self, term: u64) -> bool {
        let is_recent = |seen: &SeenStamp| matches!(seen.at, SeenAt::Monotonic(at) if at.elapsed() < DOWNTIME_MIN);
        self.seen.lock().is_some_and(|seen| seen.term == term && is_recent(&seen))
    }
}

fn since_1970() -> Duration {
    let wall = wall();
    Duration::new(wall.seconds.max(0) as u64, wall.nanos)
}

#[cfg(test)]
pub fn recorded_time(log: &Log) -> Option<ClusterTime> {
    payload::decode_formatted::<ClockRecord>("clock", &log.read_clock_file()?).ok().map(|record| record.cluster)
}

/// Make a stopped node believe that it stopped so many hours earlier; negative: later.
#[cfg(test)]
pub fn age_record(log: &Log, hours: i64) {
    let mut record: ClockRecord = payload::decode_formatted("clock", &log.read_clock_file().unwrap()).unwrap();
    let by = Duration::from_secs(3600 * hours.unsigned_abs());
    record.wall = if hours > 0 { record.wall - by } else { record.wall + by };
    log.write_clock_file(&payload::encode_formatted("clock", &record).unwrap(), true).unwrap();
}
