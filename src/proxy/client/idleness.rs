//! When a client gives back a [lease](super::lease) that it does not use.
//!
//! A lease lets the client answer queries from its cache. In exchange, a change by another client waits until this
//! client has got an *invalidation*, and has dropped the outdated answers. So an unused lease slows the others down.
//! But giving it back costs the whole cache. The right moment depends on the distance:
//!
//! * Within one site, a change waits less than a millisecond. The client keeps its cache until it has been idle for
//!   seconds, and many changes have waited for it.
//! * If the client or its node is far away, each change waits for a long round trip. If that takes 80 ms, the
//!   client gives the lease back after two changes.
//! * But a far client that needs its lease again and again is in [steady use](Returns), as by a web server. Filling its
//!   cache each time would make it very slow, so it keeps the lease through short pauses.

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
/// To *return* a lease is to give it back. A return is *quick* if the client needs a lease again within `PAUSE_TIME`.
/// After `QUICK_RETURNS` quick returns in a row, the client is in steady use.
const PAUSE_TIME: Duration = Duration::from_secs(2);
const QUICK_RETURNS: u32 = 3;

/// How soon a client has needed a lease again after it has given one back.
#[derive(Default)]
pub(super) struct Returns {
    last_at: Option<Instant>,
    quick_in_a_row: u32,
}

impl Returns {
    pub(super) fn record_return(&mut self, now: Instant) {
        self.last_at = Some(now);
    }

    /// Begin to watch a new lease.
    pub(super) fn begin_lease(&mut self, now: Instant) -> Idleness {
        if let Some(returned_at) = self.last_at.take() {
            let is_quick = now < returned_at + PAUSE_TIME;
            self.quick_in_a_row = if is_quick { self.quick_in_a_row.saturating_add(1) } else { 0 };
        }
        let is_in_steady_use = self.quick_in_a_row >= QUICK_RETURNS;
        Idleness {
            last_use: now,
            pause_allowed: if is_in_steady_use { PAUSE_TIME } else { Duration::ZERO },
            invalidations: 0,
            to_node: RoundTrips::default(),
            node_total: Duration::ZERO,
            node_total_at_last_use: None,
        }
    }
}

/// What one lease has cost since the cache was last used.
pub(super) struct Idleness {
    last_use: Instant,
    /// For so long after a use, the lease is kept whatever it costs.
    pause_allowed: Duration,
    invalidations: u32,
    /// The round trips between this client and its node.
    to_node: RoundTrips,
    /// How long the node's own leases have delayed changes so far: the newest [`LeaseCost::node_total`]. A client's
    /// lease makes its node keep a lease too, so the growth of this total counts as a cost of the client's lease.
    node_total: Duration,
    node_total_at_last_use: Option<Duration>,
}

impl Idleness {
    /// Record the node's response to a renewal. `waited` is the time from the request to this response. The node has
    /// `held` the request for a part of that time, and the rest was the round trip.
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
        let idle_time_max = if self.invalidations < IDLE_INVALIDATIONS { QUIET_IDLE_TIME } else { IDLE_TIME };
        let idle_for = now.saturating_duration_since(self.last_use);
        let is_too_costly = idle_for >= self.pause_allowed && self.cost_of_distance() >= UNUSED_LEASE_COST_MAX;
        idle_for >= idle_time_max || is_too_costly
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
        changes_until_return_of(&mut Returns::default(), Instant::now(), round_trip, node_delay)
    }

    fn changes_until_return_of(returns: &mut Returns, start: Instant, round_trip: u64, node_delay: u64) -> u64 {
        let mut idleness = returns.begin_lease(start);
        let held = Duration::from_millis(100);
        let everything = Invalidation { through: 0, objects: None };
        for change in 0.. {
            let cost = LeaseCost { held, node_total: Duration::from_millis(5000 + change * node_delay) };
            idleness.record_renewal(&everything, Some(cost), held + Duration::from_millis(round_trip));
            if change == 0 {
                idleness.record_use(start);
            }
            let now = start + Duration::from_millis(10 * change);
            if idleness.should_return_lease(now) {
                returns.record_return(now);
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

    #[test]
    fn a_far_client_in_steady_use_keeps_its_lease_through_short_pauses() {
        let start = Instant::now();
        let mut returns = Returns::default();
        let used_at = |second| changes_until_return_of(&mut returns, start + Duration::from_secs(second), 80, 0);
        assert_eq!([0, 1, 2, 3, 13, 23].map(used_at), [2, 2, 2, 200, 2, 2]);
    }
}
