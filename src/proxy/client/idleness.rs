//! When a client gives back a [lease](super::lease) that it does not use.
//!
//! Each change of another client waits until this client has dropped the outdated answers from its cache. So an unused
//! lease slows the others down. But giving it back costs the whole cache. The right moment depends on the distance:
//!
//! * Within one site, a change waits less than a millisecond. The client keeps its cache until it has been idle for
//!   seconds, and many changes have waited for it.
//! * If the client or its node is far away, each change waits for a long round trip. At 80 ms, the client gives the
//!   lease back after two changes.

use keelfs_base::round_trip::RoundTrips;
use keelfs_base::timing::{NEAR_TIME, UNUSED_LEASE_COST_MAX};
use keelfs_protocol::{Invalidation, LeaseCost};
use std::time::{Duration, Instant};

/// A client gives its lease back when it has not used its cache for `IDLE_TIME`, and has got `IDLE_INVALIDATIONS`
/// invalidations meanwhile.
const IDLE_TIME: Duration = Duration::from_secs(10);
const IDLE_INVALIDATIONS: u32 = 100;
/// With fewer invalidations, the lease costs only its renewals. Then the client gives it back after this idle time.
const QUIET_IDLE_TIME: Duration = Duration::from_secs(60 * 60);

/// What one lease has cost since the cache was last used.
pub(super) struct Idleness {
    last_use: Instant,
    invalidations: u32,
    to_node: RoundTrips,
    /// The newest [`LeaseCost::node_total`], and its value at the last use. A client's lease makes its node keep a lease
    /// too, so the client answers for the cost of both.
    node_total: Duration,
    node_total_at_last_use: Option<Duration>,
}

impl Idleness {
    pub(super) fn new(now: Instant) -> Idleness {
        Idleness {
            last_use: now,
            invalidations: 0,
            to_node: RoundTrips::default(),
            node_total: Duration::ZERO,
            node_total_at_last_use: None,
        }
    }

    /// `waited` is the time from the request to this response.
    pub(super) fn record_renewal(&mut self, invalidation: &Invalidation, cost: Option<LeaseCost>, waited: Duration) {
        let only_extends_lease = invalidation.objects.as_ref().is_some_and(Vec::is_empty);
        if !only_extends_lease {
            self.invalidations += 1;
        }
        if let Some(LeaseCost { held, node_total }) = cost {
            self.to_node.record(waited.saturating_sub(held));
            self.node_total = node_total;
            self.node_total_at_last_use.get_or_insert(node_total);
        }
    }

    pub(super) fn record_use(&mut self, now: Instant) {
        self.last_use = now;
        self.invalidations = 0;
        self.node_total_at_last_use = Some(self.node_total);
    }

    pub(super) fn should_return_lease(&self, now: Instant) -> bool {
        let idle_time = if self.invalidations < IDLE_INVALIDATIONS { QUIET_IDLE_TIME } else { IDLE_TIME };
        now >= self.last_use + idle_time || self.cost_of_distance() >= UNUSED_LEASE_COST_MAX
    }

    /// How long changes have waited since the last use because this client or its node is far away.
    fn cost_of_distance(&self) -> Duration {
        let of_node = self.node_total.saturating_sub(self.node_total_at_last_use.unwrap_or_default());
        let round_trip = self.to_node.shortest().filter(|time| *time > NEAR_TIME).unwrap_or_default();
        of_node.saturating_add(round_trip * self.invalidations)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// After how many changes, 10 ms apart, an idle client returns its lease. Each change waits `node_delay` for the
    /// client's node, which is `round_trip` away from the client. Both are milliseconds.
    fn changes_until_return(round_trip: u64, node_delay: u64) -> u64 {
        let start = Instant::now();
        let mut idleness = Idleness::new(start);
        let held = Duration::from_millis(100);
        let everything = Invalidation { through: 0, objects: None };
        for change in 0.. {
            let cost = LeaseCost { held, node_total: Duration::from_millis(5000 + change * node_delay) };
            idleness.record_renewal(&everything, Some(cost), held + Duration::from_millis(round_trip));
            if change == 0 {
                idleness.record_use(start);
            }
            if idleness.should_return_lease(start + Duration::from_millis(10 * change)) {
                return change;
            }
        }
        unreachable!()
    }

    #[test]
    fn the_farther_a_client_is_the_sooner_it_returns_an_unused_lease() {
        assert_eq!(changes_until_return(1, 0), 1000, "one site: ten seconds");
        assert_eq!(changes_until_return(1, 80), 2, "a far node");
        assert_eq!(changes_until_return(80, 0), 2, "a far client");
        assert_eq!(changes_until_return(15, 0), 10);
    }
}
