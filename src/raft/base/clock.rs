//! The source of the cluster time on a leader. (LogCabin calls it ClusterClock.)
//!
//! Each stamp is the leader's previous stamp, plus the time that has passed on its monotonic clock since then. Cluster
//! time stands still while there is no leader. A new leader continues from the last entry that it has applied, and adds
//! the downtime that a majority confirms (`members::downtime`). So cluster time may fall behind real time, but is never
//! ahead of it by more than the drift between two clocks: files expire late, never early.
//!
//! Cluster time can advance while no client can be heard. For example, a leader loses its majority for a minute, and
//! then regains it in the same term. Every client then seems to have been silent for a minute. The code that expires
//! sessions must allow for that (`node::expiry`).

use keelfs_fs::{ClusterTime, Timestamp};
use parking_lot::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

#[derive(Default)]
pub struct Clock {
    /// `None`: this node has not led since the process started.
    last_reading: Mutex<Option<Reading>>,
}

/// In `term`, which this node leads, the cluster time was `time` at the instant `at`.
#[derive(Clone, Copy)]
struct Reading {
    term: u64,
    time: ClusterTime,
    at: Instant,
}

impl Clock {
    /// Set the cluster time at `now`, before the first stamp of `term`.
    pub fn begin(&self, term: u64, time: ClusterTime, now: Instant) {
        *self.last_reading.lock() = Some(Reading { term, time, at: now });
    }

    pub fn has_begun(&self, term: u64) -> bool {
        self.last_reading.lock().is_some_and(|last| last.term == term)
    }

    /// The cluster time for a proposal. It is never earlier than `applied`, the time of the last entry applied here, or
    /// than the previous stamp of this term.
    ///
    /// Two entries may enter the log in another order than they were stamped. Cluster time is monotonic nevertheless,
    /// because the state machine never lets its time fall.
    pub fn stamp(&self, term: u64, applied: ClusterTime, now: Instant) -> ClusterTime {
        let mut last_reading = self.last_reading.lock();
        let time = time_at(*last_reading, term, applied, now);
        // Another caller may have got the lock first, although its `now` was later. If `at` then moved back, the next
        // stamp would count the time between the two instants again.
        let in_this_term = last_reading.filter(|last| last.term == term);
        let at = in_this_term.map_or(now, |last| last.at.max(now));
        *last_reading = Some(Reading { term, time, at });
        time
    }

    /// The time that [`Clock::stamp`] would return, without advancing the clock.
    pub fn peek(&self, term: u64, applied: ClusterTime, now: Instant) -> ClusterTime {
        time_at(*self.last_reading.lock(), term, applied, now)
    }
}

fn time_at(last_reading: Option<Reading>, term: u64, applied: ClusterTime, now: Instant) -> ClusterTime {
    match last_reading {
        Some(last) if last.term == term => {
            // This includes a pause by SIGSTOP, in which `CLOCK_MONOTONIC` keeps running. No pause is counted twice: if
            // another leader was elected meanwhile, the entries that this node stamps afterwards are never committed.
            let elapsed = now.saturating_duration_since(last.at).as_nanos() as u64;
            ClusterTime(last.time.0.saturating_add(elapsed)).max(applied)
        }
        // The time in which this node did not lead must not be added.
        _ => applied,
    }
}

/// The system's wall clock. Times before 1970 count as 1970.
pub fn wall() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    Timestamp { seconds: since.as_secs() as i64, nanos: since.subsec_nanos() }
}

/// Only for the deliberate bug [`WallClockExpiry`](keelfs_base::bugs::Bug::WallClockExpiry).
pub fn from_wall(wall: Timestamp) -> ClusterTime {
    ClusterTime((wall.seconds as u64).saturating_mul(1_000_000_000).saturating_add(wall.nanos.into()))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn time_starts_at_the_last_applied_entry_and_advances_only_while_leading() {
        let clock = Clock::default();
        let start = Instant::now();
        let after = |s| start + Duration::from_secs(s);
        assert_eq!(clock.stamp(1, ClusterTime(100), start), ClusterTime(100));
        assert_eq!(clock.stamp(1, ClusterTime(100), after(1)), ClusterTime(1_000_000_100));
        assert_eq!(clock.peek(1, ClusterTime(100), after(2)), ClusterTime(2_000_000_100));
        assert_eq!(
            clock.stamp(1, ClusterTime(100), after(1)),
            ClusterTime(1_000_000_100),
            "`peek` does not advance the clock"
        );
        // It did not lead for an hour: the hour does not count.
        assert_eq!(clock.stamp(3, ClusterTime(1_000_000_200), after(3600)), ClusterTime(1_000_000_200));
        // The time never falls below that of applied entries.
        assert_eq!(clock.stamp(3, ClusterTime(9_000_000_000), after(3601)), ClusterTime(9_000_000_000));
        assert_eq!(clock.stamp(3, ClusterTime(0), after(3600)), ClusterTime(9_000_000_000), "never falls");
    }
}
