//! Cluster time: a monotonic clock in nanoseconds that only leaders advance. (LogCabin calls it ClusterClock.)
//!
//! A leader stamps each entry with the time of the last entry that it has stamped or applied, plus the time that has
//! passed on its own monotonic clock since then. Cluster time stands still while there is no leader. A new leader
//! continues from the last entry that it has applied. After a longer time without a leader, it first adds the time that
//! a majority of the clocks confirms (`members::downtime`). So cluster time may fall behind real time, but is never
//! ahead of it by more than the drift between two clocks: files expire late, never early. The state machine also never
//! lets the time fall, because entries may enter the log in another order than they were stamped.
//!
//! If a leader loses its majority and later regains it, cluster time has advanced although no client could send
//! anything. Code that measures the silence of clients must take this into account (`node::expiry`).
//!
//! Decision: the monotonic clock is `CLOCK_MONOTONIC`, which also advances while a process is stopped (SIGSTOP). A
//! leader that is continued counts that time. If another leader was elected meanwhile, its stamps are never committed.

use keelfs_fs::{ClusterTime, Timestamp};
use parking_lot::Mutex;
use std::time::{Duration, Instant, SystemTime, UNIX_EPOCH};

/// The clock of one node.
#[derive(Default)]
pub struct Clock {
    /// `None`: this node has not led since the process started.
    leading: Mutex<Option<TermTime>>,
}

/// A reading of the clock: in `term`, which this node leads, the cluster time was `then` at the instant `at`.
#[derive(Clone, Copy)]
struct TermTime {
    term: u64,
    then: ClusterTime,
    at: Instant,
}

impl Clock {
    /// Set the cluster time at `now`, before the first stamp of `term`.
    pub fn begin(&self, term: u64, time: ClusterTime, now: Instant) {
        *self.leading.lock() = Some(TermTime { term, then: time, at: now });
    }

    /// Whether the clock has a time for `term` already.
    pub fn has_begun(&self, term: u64) -> bool {
        self.leading.lock().is_some_and(|leading| leading.term == term)
    }

    /// The stamp of a proposal in `term`, at `now`. `applied` is the cluster time of the last entry applied here.
    /// Stamps never fall within a term.
    pub fn stamp(&self, term: u64, applied: ClusterTime, now: Instant) -> ClusterTime {
        let mut leading = self.leading.lock();
        let time = reading(*leading, term, applied, now);
        // Two callers may arrive in another order than they read the clock. No time is counted twice.
        let in_this_term = leading.filter(|leading| leading.term == term);
        let at = in_this_term.map_or(now, |leading| leading.at.max(now));
        *leading = Some(TermTime { term, then: time, at });
        time
    }

    /// The time that [`Clock::stamp`] would return, without advancing the clock.
    pub fn peek(&self, term: u64, applied: ClusterTime, now: Instant) -> ClusterTime {
        reading(*self.leading.lock(), term, applied, now)
    }
}

/// The cluster time at `now`: the last reading of this term plus the time since then, but at least `applied`.
fn reading(leading: Option<TermTime>, term: u64, applied: ClusterTime, now: Instant) -> ClusterTime {
    match leading {
        Some(leading) if leading.term == term => {
            let elapsed = now.saturating_duration_since(leading.at).as_nanos() as u64;
            ClusterTime(leading.then.0.saturating_add(elapsed)).max(applied)
        }
        _ => applied,
    }
}

/// The system's wall clock. Times before 1970 count as 1970.
pub fn wall() -> Timestamp {
    let since = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or(Duration::ZERO);
    Timestamp { seconds: since.as_secs() as i64, nanos: since.subsec_nanos() }
}

/// A wall-clock time as a cluster time. Only for the deliberate bug
/// [`WallClockExpiry`](keelfs_base::bugs::Bug::WallClockExpiry).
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
