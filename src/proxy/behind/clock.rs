//! An estimate of the leader's wall clock, for a client with write-behind.
//!
//! A queued change completes before the leader sees it, so the client must choose its time. `make` compares the times
//! of files that different mounts have written. If one machine writes a file and then tells another machine, the other
//! machine's next file must get a later time. So the error of the estimate must be smaller than the travel time of one
//! message.
//!
//! One reading of the clock in a response is not enough, because it may have been taken at any moment of the commit,
//! which takes much longer than a message. So each response has two readings, from before and after the commit, as in
//! NTP (RFC 5905, section 8).
//!
//! For example, a request is sent at 0 ms, and its response arrives at 10 ms. The leader's wall clock showed 100.1 ms
//! when it stamped the entry, and 109.9 ms when it responded. At the arrival, that clock therefore shows at least 109.9
//! ms, and at most 100.1 + 10 = 110.1 ms. The fastest messages give the closest bounds, so the bounds of all responses
//! are combined.

use keelfs_fs::Timestamp;
use std::time::{Instant, SystemTime, UNIX_EPOCH};

const NANOS_PER_SECOND: i128 = 1_000_000_000;
/// Two clocks are assumed to drift apart by at most 0.2 ms in each second.
const DRIFT_PARTS: i128 = 5000;
/// A response is assumed to travel at most this long, so an estimate is at most this far above the lower bound. The
/// upper bound can be much too high: the request may be large, or may have been sent several times.
const TRAVEL_NS_MAX: i128 = 1_000_000;

/// At the instant `at`, the leader's wall clock was between `earliest` and `latest`, in nanoseconds since 1970.
#[derive(Clone, Copy, Debug)]
pub struct LeaderClock {
    at: Instant,
    earliest: i128,
    latest: i128,
}

impl LeaderClock {
    /// `sent` and `received` are this machine's times. `stamped` and `answered` are the leader's two readings in
    /// between.
    pub fn measured(sent: Instant, stamped: Timestamp, answered: Timestamp, received: Instant) -> LeaderClock {
        let earliest = nanos(answered);
        // `stamped` is later than `answered` only if the clock was set back in between.
        let latest = nanos(stamped.min(answered)) + (received - sent).as_nanos() as i128;
        // If the clock was set forward in between, `latest` may be below `earliest`.
        LeaderClock { at: received, earliest, latest: latest.max(earliest) }
    }

    /// The intersection of these bounds with earlier ones. It is empty after a clock was set, or under a new leader.
    /// Then only the newer bounds count.
    pub fn narrowed_by(self, earlier: LeaderClock) -> LeaderClock {
        let earlier = earlier.advanced_to(self.at);
        let earliest = self.earliest.max(earlier.earliest);
        let latest = self.latest.min(earlier.latest);
        if earliest <= latest { LeaderClock { at: self.at, earliest, latest } } else { self }
    }

    pub fn now(&self) -> Timestamp {
        // The thread may be interrupted between the readings of the two local clocks. So the lower bound is for an
        // instant before the reading of the wall clock, and the upper bound for an instant after it.
        let before = Instant::now();
        let own = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default().as_nanos() as i128;
        let after = Instant::now();
        let time = estimate(self.advanced_to(before).earliest, self.advanced_to(after).latest, own);
        Timestamp { seconds: time.div_euclid(NANOS_PER_SECOND) as i64, nanos: time.rem_euclid(NANOS_PER_SECOND) as u32 }
    }

    fn advanced_to(self, at: Instant) -> LeaderClock {
        let elapsed = at.saturating_duration_since(self.at).as_nanos() as i128;
        let drift = elapsed / DRIFT_PARTS;
        LeaderClock { at, earliest: self.earliest + elapsed - drift, latest: self.latest + elapsed + drift }
    }
}

/// If this machine's `own` clock is within the bounds, it is assumed to be synchronized with the leader's.
fn estimate(earliest: i128, latest: i128, own: i128) -> i128 {
    if (earliest..=latest).contains(&own) {
        return own;
    }
    let half_width = (latest - earliest) / 2;
    earliest + half_width.min(TRAVEL_NS_MAX)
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
        // The four times of a request in microseconds, and how many seconds the leader's wall clock shows at the start.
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
