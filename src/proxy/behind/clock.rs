//! The leader's wall clock, as a holder knows it. Queued changes get their times from it.
//!
//! `make` compares the times of files that different mounts have written, so the error must be below the time in which
//! one machine can tell another of its change. A commit takes much longer. So each receipt has two readings of the
//! leader's clock, before and after the commit, as in NTP (RFC 5905, section 8). They bound its offset to this
//! machine's clock, and the fastest messages give the closest bounds.

use keelfs_fs::Timestamp;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Two clocks are taken to drift apart by at most one part in so many.
const DRIFT_PARTS: i128 = 5000;
/// A response is taken to travel at most so long. The upper bound alone says little after a large or repeated request.
const TRAVEL_NS_MAX: i128 = 1_000_000;

/// At this instant, the leader's clock was between these times, in nanoseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct LeaderClock {
    at: Instant,
    earliest: i128,
    latest: i128,
}

impl LeaderClock {
    /// The leader has `stamped` a request after it was `sent`, and `answered` before the response was `received`.
    pub fn measured(sent: Instant, stamped: Timestamp, answered: Timestamp, received: Instant) -> LeaderClock {
        let earliest = nanos(answered);
        let latest = nanos(stamped.min(answered)) + (received - sent).as_nanos() as i128;
        LeaderClock { at: received, earliest, latest: latest.max(earliest) }
    }

    /// This measurement, narrowed by an earlier one. They contradict each other after a clock was set, or under a new
    /// leader. Then only this one counts.
    pub fn narrowed_by(self, earlier: LeaderClock) -> LeaderClock {
        let earlier = earlier.advanced_to(self.at);
        let earliest = self.earliest.max(earlier.earliest);
        let latest = self.latest.min(earlier.latest);
        if earliest <= latest { LeaderClock { at: self.at, earliest, latest } } else { self }
    }

    pub fn now(&self) -> Timestamp {
        let before = Instant::now();
        let own = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as i128;
        // The thread may have been interrupted between two readings.
        let time = estimate(self.advanced_to(before).earliest, self.advanced_to(Instant::now()).latest, own);
        Timestamp { seconds: time.div_euclid(NANOS_PER_SECOND) as i64, nanos: time.rem_euclid(NANOS_PER_SECOND) as u32 }
    }

    fn advanced_to(self, at: Instant) -> LeaderClock {
        let elapsed = at.saturating_duration_since(self.at).as_nanos() as i128;
        let drift = elapsed / DRIFT_PARTS;
        LeaderClock { at, earliest: self.earliest + elapsed - drift, latest: self.latest + elapsed + drift }
    }
}

/// If this machine's `own` clock is within the bounds, it is better synchronized than the bounds can tell.
fn estimate(earliest: i128, latest: i128, own: i128) -> i128 {
    if (earliest..=latest).contains(&own) { own } else { earliest + TRAVEL_NS_MAX.min((latest - earliest) / 2) }
}

fn nanos(time: Timestamp) -> i128 {
    i128::from(time.seconds) * NANOS_PER_SECOND + i128::from(time.nanos)
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::time::Duration;

    /// Holds [N7].
    #[test]
    fn neither_slow_commits_nor_a_wrong_clock_of_the_mount_shift_the_time() {
        let start = Instant::now();
        // The four times of a request in microseconds, and how many seconds the leader's clock shows at the start.
        let measured = |[sent, stamped, answered, received]: [u64; 4], seconds| {
            let here = |us| start + Duration::from_micros(us);
            let there = |us: u64| Timestamp { seconds, nanos: 0 }.after(us * 1000);
            LeaderClock::measured(here(sent), there(stamped), there(answered), here(received))
        };
        let micros = |clock: LeaderClock, own_us: i128| estimate(clock.earliest, clock.latest, own_us * 1000) / 1000;
        let fast = measured([0, 100, 9_900, 10_000], 0);
        assert_eq!([-3_600_000_000, 10_030, 12_000].map(|own| micros(fast, own)), [10_000, 10_030, 10_000]);
        let slow = [20_000, 50_000, 55_000, 60_000];
        assert_eq!(micros(measured(slow, 0).narrowed_by(fast), 0), 60_000);
        assert_eq!(micros(measured(slow, 7).narrowed_by(fast), 0), 7_056_000, "another leader");
    }
}
