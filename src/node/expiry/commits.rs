//! When entries were committed, as this node has seen it on its own monotonic clock.
//!
//! A client can renew its session only while the cluster commits entries. So a passed deadline is not enough to end a
//! session: the commits must also have been *steady* for long enough, by default [`ALL_RENEWED_TIME`].
//!
//! Two events interrupt the steady commits. Both can make the deadlines of all sessions pass:
//!
//! * A *break* is a time of at least [`COMMIT_BREAK_TIME`] without a commit. For example, the network is cut for a
//!   minute, and afterwards the same node leads again. Its cluster time has continued during that minute.
//! * After a downtime, the first leader adds that time to the cluster time (`raft::members::downtime`). This node may
//!   have just started, so it recognizes a downtime by the jump of the cluster time.
//!
//! After a break, the commits count as steady again at once. After a downtime, they do so when [`GRACE`] has passed.

use keelfs_base::limits::SESSION_TTL_NS;
use keelfs_base::timing::{ALL_RENEWED_TIME, COMMIT_BREAK_TIME};
use keelfs_fs::ClusterTime;
use std::pin::pin;
use std::time::Duration;
use tokio::time::{Instant, timeout};

/// How often the leader looks at the state.
pub const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long after a downtime the commits begin to count as steady. Together with [`ALL_RENEWED_TIME`], this gives each
/// client the full lifetime of a session to return.
const GRACE: Duration = Duration::from_nanos(SESSION_TTL_NS).saturating_sub(ALL_RENEWED_TIME);

pub struct Commits {
    /// The cluster time of the last entry.
    pub last_stamp: ClusterTime,
    /// When this node first saw that cluster time.
    pub last_seen_at: Instant,
    /// From when the commits count as steady. This lies in the future during the [`GRACE`] after a downtime.
    pub steady_since: Instant,
}

impl Commits {
    pub fn new(now: Instant) -> Commits {
        Commits { last_stamp: ClusterTime(0), last_seen_at: now, steady_since: now }
    }

    /// Call this at each check, with the cluster time of the last applied entry.
    pub fn observe(&mut self, last_stamp: ClusterTime, now: Instant) {
        if self.time_since_last(now) >= COMMIT_BREAK_TIME {
            // A break must not shorten the grace after a downtime.
            self.steady_since = self.steady_since.max(now);
        }
        if last_stamp != self.last_stamp {
            self.detect_downtime(last_stamp, now);
            self.last_stamp = last_stamp;
            self.last_seen_at = now;
        }
    }

    /// Begin the [`GRACE`] if the cluster time has advanced much more than this node's clock since the last entry.
    /// `time` is that of a new entry, or of the leader's next proposal.
    pub fn detect_downtime(&mut self, time: ClusterTime, now: Instant) {
        let advance = Duration::from_nanos(time.0.saturating_sub(self.last_stamp.0));
        if advance >= self.time_since_last(now) + COMMIT_BREAK_TIME {
            self.steady_since = now + GRACE;
        }
    }

    /// Keep observing while `work` runs, so that slow work does not look like a break.
    pub async fn observe_during<T>(
        &mut self,
        work: impl Future<Output = T>,
        last_stamp: impl Fn() -> ClusterTime,
    ) -> T {
        let mut work = pin!(work);
        loop {
            match timeout(POLL_INTERVAL, &mut work).await {
                Ok(done) => return done,
                Err(_) => self.observe(last_stamp(), Instant::now()),
            }
        }
    }

    pub fn time_since_last(&self, now: Instant) -> Duration {
        now.saturating_duration_since(self.last_seen_at)
    }

    pub fn are_steady_for(&self, duration: Duration, now: Instant) -> bool {
        now.saturating_duration_since(self.steady_since) >= duration
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_base::timing::TICK_INTERVAL;
    use std::cell::Cell;
    use tokio::time::sleep;

    #[test]
    fn after_a_break_clients_have_time_to_renew() {
        let start = Instant::now();
        let mut commits = Commits::new(start);
        let mut see = |tick: u64, at: Duration| {
            commits.observe(ClusterTime(tick), start + at);
            commits.are_steady_for(ALL_RENEWED_TIME, start + at)
        };
        let seconds = |s| Duration::from_secs(s);
        (0..20).for_each(|s| assert!(!see(s, seconds(s))));
        assert!(see(20, seconds(20)), "no break so far");
        assert!(see(20, seconds(24)), "an election is not a break");
        assert!(!see(21, seconds(60)), "a break is noticed when it is over");
        assert!(!see(22, seconds(61)) && !see(22, seconds(70)) && !see(23, seconds(71)), "another break");
        (24..43).for_each(|s| assert!(!see(s, seconds(s + 48))));
        assert!(see(43, seconds(91)));
    }

    #[test]
    fn after_a_jump_of_cluster_time_each_client_has_the_full_lifetime_to_return() {
        let (start, second) = (Instant::now(), Duration::from_secs(1));
        let mut commits = Commits::new(start);
        let mut see = |stamped: u32, at: u32| {
            commits.observe(ClusterTime((second * stamped).as_nanos() as u64), start + second * at);
            commits.are_steady_for(ALL_RENEWED_TIME, start + second * at)
        };
        (0..25).for_each(|s| _ = see(s, s));
        assert!(see(25, 25));
        let session = (SESSION_TTL_NS / 1_000_000_000) as u32;
        (0..session).for_each(|s| assert!(!see(3600 + s, 26 + s), "{s} s after an hour without a cluster"));
        assert!(see(3600 + session, 26 + session));
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_batch_is_not_a_break() {
        let (mut commits, stamps) = (Commits::new(Instant::now()), Cell::new(0));
        let last = || ClusterTime(stamps.replace(stamps.get() + 1));
        commits.observe_during(sleep(ALL_RENEWED_TIME), last).await;
        commits.observe(last(), Instant::now());
        assert!(commits.are_steady_for(ALL_RENEWED_TIME, Instant::now()));
    }

    #[test]
    fn each_new_stamp_ends_the_silence() {
        let start = Instant::now();
        let mut commits = Commits::new(start);
        commits.observe(ClusterTime(0), start + TICK_INTERVAL);
        assert_eq!(commits.time_since_last(start + TICK_INTERVAL), TICK_INTERVAL);
        commits.observe(ClusterTime(1), start + TICK_INTERVAL);
        assert_eq!(commits.time_since_last(start + TICK_INTERVAL), Duration::ZERO);
    }
}
