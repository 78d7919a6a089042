//! Downtime: how much time has passed since the last entry, while no cluster ran, or the cluster was at rest.
//!
//! Only leaders advance cluster time (`raft::clock`). Without one it stands still, and files that should have expired
//! during a power failure would expire late by its whole length. So each node records the last cluster time that it has
//! seen, with the time of its own wall clock. Before a leader stamps its first entry, it asks the voters what cluster
//! time would be now, unless it has seen a stamp itself a moment ago. It continues from the latest time that a majority
//! confirms. Nothing expires early as long as fewer than a majority of the clocks are wrong.
//!
//! A record is valid for one term only. Within a term cluster time passes like real time. Between two terms it may have
//! stood still, and what was set in the later one would expire early by as much. So the leader names the term of the
//! last stamp that it has applied, and nodes that have seen no stamp of that term do not answer. Cost: if all nodes
//! stop within a second after an election, the downtime is not counted.
//!
//! Nodes of an older version refuse the question, which counts as no answer.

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
use std::convert::Infallible;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often the last stamp is recorded.
const RECORD_EVERY: Duration = Duration::from_secs(1);
/// After a reboot the wall clock comes from a clock that counts whole seconds.
const WALL_CLOCK_GRAIN: Duration = Duration::from_secs(1);
/// If the wall clock moves by so much against the steady clock, somebody has set it.
const JUMP: Duration = Duration::from_millis(100);
/// A cluster time, and when this node saw it.
#[derive(Clone, Copy, Debug)]
struct SeenStamp {
    term: u64,
    cluster: ClusterTime,
    at: SeenAt,
}

#[derive(Clone, Copy, Debug)]
enum SeenAt {
    /// By the steady clock, in this process.
    Monotonic(Instant),
    /// By the wall clock, before.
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

/// The record on the disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
struct ClockRecord {
    term: u64,
    cluster: ClusterTime,
    wall: Duration,
}

/// What this node knows of how time passes.
pub struct Downtime {
    log: Log,
    published: Arc<Published>,
    /// The last entry in the log when this process started. Up to it, entries are applied long after they were stamped.
    old: u64,
    seen: Mutex<Option<SeenStamp>>,
    /// The last record, and the offset between wall clock and steady clock at that time.
    noted: Mutex<Option<(ClockRecord, Duration)>>,
    begin: Instant,
}

impl Downtime {
    /// Must be made before Raft applies anything.
    pub fn new(log: Log, published: Arc<Published>) -> Downtime {
        let noted = log.note().and_then(|note| payload::decode_formatted::<ClockRecord>("clock", &note).ok());
        let seen = noted.map(|ClockRecord { term, cluster, wall }| SeenStamp { term, cluster, at: SeenAt::Wall(wall) });
        let old = log.state().last.map_or(0, |last| last.index);
        Downtime { log, published, old, seen: Mutex::new(seen), noted: Mutex::default(), begin: Instant::now() }
    }

    /// Record the last stamp from time to time.
    pub async fn run(&self, metrics: &SharedMetrics) -> Infallible {
        loop {
            until_next(RECORD_EVERY).await;
            let Some((noted, durable)) = self.look(metrics.now().current_term) else { continue };
            let log = self.log.clone();
            let written = blocking(move || {
                let note = payload::encode_formatted("clock", &noted).map_err(io_error)?;
                log.write_note(&note, durable)
            });
            if let Err(e) = written.await {
                tracing::debug!("cannot record the cluster time: {e}");
            }
        }
    }

    /// Look at the last stamp, if it is of the current term. Returns what to record, and whether durably: after a
    /// change of the wall clock, the previous record of this term would be wrong.
    fn look(&self, term: u64) -> Option<(ClockRecord, bool)> {
        let stamp = self.published.stamped().filter(|stamp| stamp.term == term && stamp.index > self.old)?;
        *self.seen.lock() = Some(SeenStamp { term, cluster: stamp.cluster, at: SeenAt::Monotonic(stamp.at) });
        let wall = since_1970();
        let noted = ClockRecord { term, cluster: stamp.cluster, wall: wall.saturating_sub(stamp.at.elapsed()) };
        let ahead = wall.saturating_sub(self.begin.elapsed());
        let mut before = self.noted.lock();
        let is_set = before.is_none_or(|(_, before)| before.abs_diff(ahead) >= JUMP);
        let is_new = before.is_none_or(|(before, _)| (before.term, before.cluster) != (noted.term, noted.cluster));
        let is_first = before.is_none_or(|(before, _)| before.term != term);
        if !is_set && !is_new {
            return None;
        }
        *before = Some((noted, ahead));
        Some((noted, is_set || is_first))
    }

    /// The cluster time now, if it had not stopped since the last stamp, which is of `term`. `None`: unknown here.
    pub fn time_now(&self, term: u64) -> Option<ClusterTime> {
        self.seen.lock().filter(|seen| seen.term == term).map(SeenStamp::now)
    }

    /// Whether this process has seen the last stamp recently.
    pub fn has_just_seen(&self, term: u64) -> bool {
        let is_recent = |seen: &SeenStamp| matches!(seen.at, SeenAt::Monotonic(at) if at.elapsed() < DOWNTIME_MIN);
        self.seen.lock().is_some_and(|seen| seen.term == term && is_recent(&seen))
    }
}

fn since_1970() -> Duration {
    let wall = wall();
    Duration::new(wall.seconds.max(0) as u64, wall.nanos)
}

/// The cluster time that is recorded.
#[cfg(test)]
pub fn recorded_time(log: &Log) -> Option<ClusterTime> {
    payload::decode_formatted::<ClockRecord>("clock", &log.note()?).ok().map(|noted| noted.cluster)
}

/// Make a stopped node believe that it stopped so many hours earlier; negative: later.
#[cfg(test)]
pub fn age_record(log: &Log, hours: i64) {
    let mut noted: ClockRecord = payload::decode_formatted("clock", &log.note().unwrap()).unwrap();
    let by = Duration::from_secs(3600 * hours.unsigned_abs());
    noted.wall = if hours > 0 { noted.wall - by } else { noted.wall + by };
    log.write_note(&payload::encode_formatted("clock", &noted).unwrap(), true).unwrap();
}
