//! When a client gives back a [lease](super::lease) that it does not use.
//!
//! An unused lease slows the changes of other clients down. But giving it back costs the whole cache. The right moment
//! depends on the distance:
//!
//! * Within one site, a change waits less than a millisecond. The client keeps its cache until it has been idle for
//!   seconds, and many changes have waited for it.
//! * If the client's node is far away, each change waits for a long round trip. If that takes 80 ms, the client gives
//!   the lease back after two changes. It fills its cache again from that node, which is cheap.
//! * But such a client can be in [steady use](STEADY_TIME), as by a web server. Filling its cache again and again would
//!   make it slow, so it keeps the lease through short pauses.
//!
//! Decision: the distance between the client and its node does not count. A far client needs several long round trips
//! for each file that it has forgotten, which is far more than the writers would gain.

use keelfs_base::timing::UNUSED_LEASE_COST_MAX;
use keelfs_protocol::{Invalidation, LeaseCost};
use std::time::{Duration, Instant};

/// A client gives its lease back when it has not used its cache for `IDLE_TIME`, and has got `IDLE_INVALIDATIONS`
/// invalidations meanwhile.
const IDLE_TIME: Duration = Duration::from_secs(10);
const IDLE_INVALIDATIONS: u32 = 100;
/// With fewer invalidations, the lease costs only its renewals. Then the client gives it back after this idle time.
const QUIET_IDLE_TIME: Duration = Duration::from_secs(60 * 60);
/// A client is in *steady use* when it has used its cache for `STEADY_TIME`, with no pause of `PAUSE_TIME`.
const STEADY_TIME: Duration = Duration::from_secs(2);
const PAUSE_TIME: Duration = Duration::from_secs(2);

/// When the cache was used, and what the present lease has cost since then.
pub(super) struct Idleness {
    last_use: Instant,
    /// The first use after the last pause of `PAUSE_TIME`. That use may belong to an earlier lease.
    in_use_since: Instant,
    invalidations: u32,
    /// The newest [`LeaseCost::node_total`].
    node_total: Duration,
    node_total_at_last_use: Option<Duration>,
}

impl Idleness {
    pub(super) fn new(now: Instant) -> Idleness {
        Idleness {
            last_use: now,
            in_use_since: now,
            invalidations: 0,
            node_total: Duration::ZERO,
            node_total_at_last_use: None,
        }
    }

    /// A query has asked for the lease, and that counts as a use.
    pub(super) fn begin_lease(&mut self, now: Instant) {
        self.record_use(now);
        *self = Idleness { in_use_since: self.in_use_since, ..Idleness::new(now) };
    }

    pub(super) fn record_renewal(&mut self, invalidation: &Invalidation, cost: Option<LeaseCost>) {
        let only_extends_lease = invalidation.objects.as_ref().is_some_and(Vec::is_empty);
        if !only_extends_lease {
            self.invalidations += 1;
        }
        if let Some(LeaseCost { node_total, .. }) = cost {
            self.node_total = node_total;
            self.node_total_at_last_use.get_or_insert(node_total);
        }
    }

    pub(super) fn record_use(&mut self, now: Instant) {
        if now >= self.last_use + PAUSE_TIME {
            self.in_use_since = now;
        }
        self.last_use = now;
        self.invalidations = 0;
        self.node_total_at_last_use = Some(self.node_total);
    }

    pub(super) fn should_return_lease(&self, now: Instant) -> bool {
        let idle_time_max = if self.invalidations < IDLE_INVALIDATIONS { QUIET_IDLE_TIME } else { IDLE_TIME };
        let idle_for = now.saturating_duration_since(self.last_use);
        let is_in_steady_use = self.last_use >= self.in_use_since + STEADY_TIME && idle_for < PAUSE_TIME;
        let is_too_costly = !is_in_steady_use && self.cost_of_distance() >= UNUSED_LEASE_COST_MAX;
        idle_for >= idle_time_max || is_too_costly
    }

    /// How long changes have waited since the last use because this client's node is far away.
    fn cost_of_distance(&self) -> Duration {
        self.node_total.saturating_sub(self.node_total_at_last_use.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A client begins a lease at `start`, and then is idle. Returns after how many changes, 10 ms apart, the client
    /// gives the lease back. Each change waits `node_delay` milliseconds for the client's node.
    fn changes_until_return(idleness: &mut Idleness, start: Instant, node_delay: u64) -> u64 {
        idleness.begin_lease(start);
        let held = Duration::from_millis(100);
        let everything = Invalidation { through: 0, objects: None };
        for change in 0.. {
            let cost = LeaseCost { held, node_total: Duration::from_millis(5000 + change * node_delay) };
            idleness.record_renewal(&everything, Some(cost));
            if change == 0 {
                idleness.record_use(start);
            }
            if idleness.should_return_lease(start + Duration::from_millis(10 * change)) {
                return change;
            }
        }
        unreachable!()
    }

    /// The same for each lease of a client whose node is 80 ms away. It needs a lease at these milliseconds.
    fn changes_until_far_returns<const N: usize>(uses: [u64; N]) -> [u64; N] {
        let start = Instant::now();
        let mut idleness = Idleness::new(start);
        uses.map(|millis| changes_until_return(&mut idleness, start + Duration::from_millis(millis), 80))
    }

    #[test]
    fn the_farther_its_node_is_the_sooner_a_client_returns_an_unused_lease() {
        let start = Instant::now();
        let changes = |node_delay| changes_until_return(&mut Idleness::new(start), start, node_delay);
        assert_eq!(changes(0), 1000, "one site: ten seconds");
        assert_eq!(changes(15), 10);
        assert_eq!(changes(80), 2);
    }

    #[test]
    fn a_client_in_steady_use_keeps_its_lease_through_short_pauses() {
        assert_eq!(changes_until_far_returns([0, 1000, 2000, 12_000, 22_000]), [2, 2, 200, 2, 2]);
    }

    #[test]
    fn one_slow_command_that_needs_several_leases_is_no_steady_use() {
        assert_eq!(changes_until_far_returns([0, 300, 600, 900, 1200]), [2; 5]);
    }

    #[test]
    fn steady_use_ends_with_a_pause() {
        assert_eq!(changes_until_far_returns([0, 1000, 2000, 4500]), [2, 2, 200, 2]);
    }
}
