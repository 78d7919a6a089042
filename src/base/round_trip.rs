//! How far away another machine is.
//!
//! A single round trip says little, because it may also have waited for a processor, a new connection, or a lost
//! packet. But none is shorter than the distance allows. So the shortest of the last few counts.

use std::collections::VecDeque;
use std::time::Duration;

/// A route that becomes longer shows after so many round trips.
const SAMPLES: usize = 8;

/// The last round trips to one machine.
#[derive(Clone, Debug, Default)]
pub struct RoundTrips(VecDeque<Duration>);

impl RoundTrips {
    pub fn record(&mut self, time: Duration) {
        if self.0.len() == SAMPLES {
            self.0.pop_front();
        }
        self.0.push_back(time);
    }

    pub fn shortest(&self) -> Option<Duration> {
        self.0.iter().min().copied()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn slow_round_trips_count_only_when_all_recent_ones_are_slow() {
        let mut trips = RoundTrips::default();
        trips.record(Duration::from_millis(1));
        for _ in 0..SAMPLES {
            assert_eq!(trips.shortest(), Some(Duration::from_millis(1)));
            trips.record(Duration::from_millis(80));
        }
        assert_eq!(trips.shortest(), Some(Duration::from_millis(80)));
    }
}
