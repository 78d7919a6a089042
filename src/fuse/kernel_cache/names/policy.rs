//! Which names the kernel should cache.
//!
//! A cached name saves lookups. But another client's change of the name must wait until it has expired, up to 50 ms
//! later. So the kernel gets to cache only names that are in repeated use, and that other clients are unlikely to
//! change.

use super::grants::CachedName;
use crate::kernel_cache::expiring::Expiring;
use keelfs_fs::Ino;
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A name is cached at its second lookup within this time.
const REUSE_TIME: Duration = Duration::from_secs(1);
/// A name is cached only if no other client has changed its directory or its inode within this time.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// After a change had to wait for a name, no name in that directory is cached for this time.
const CONTENDED_TIME: Duration = Duration::from_secs(60);
/// If changes had to wait twice within this time, no name at all is cached for the same time. So changes spend at most
/// 2 % of the time waiting: twice 50 ms in 5 s.
const PAUSE_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Policy {
    /// Hashes of the parent and the name. A collision only makes a name seem reused.
    looked_up: Expiring<u64, ()>,
    changed_by_others: Expiring<Ino, ()>,
    contended: Expiring<Ino, ()>,
    last_wait_end: Option<Instant>,
    paused_until: Option<Instant>,
}

impl Policy {
    /// Record a lookup. Returns whether its result should be cached.
    pub(crate) fn note_lookup(&mut self, name: &CachedName, now: Instant) -> bool {
        let CachedName { at, found } = name;
        let hash = xxh3_64_with_seed(at.name.as_bytes(), at.parent.0);
        let is_reused = self.looked_up.get_at(&hash, now).is_some();
        self.looked_up.insert(hash, (), now + REUSE_TIME);
        if !is_reused {
            return false;
        }

        let is_quiet = |ino| self.changed_by_others.get_at(&ino, now).is_none();
        let are_both_quiet = is_quiet(at.parent) && found.is_none_or(is_quiet);
        let is_suspended = self.is_paused(now) || self.is_contended(at.parent, now);
        are_both_quiet && !is_suspended
    }

    fn is_paused(&self, now: Instant) -> bool {
        self.paused_until.is_some_and(|until| now < until)
    }

    pub fn is_contended(&self, directory: Ino, now: Instant) -> bool {
        self.contended.get_at(&directory, now).is_some()
    }

    pub(crate) fn mark_changed_by_other(&mut self, ino: Ino, now: Instant) {
        self.changed_by_others.insert(ino, (), now + QUIET_TIME);
    }

    pub(crate) fn mark_contended(&mut self, directory: Ino, now: Instant) {
        self.contended.insert(directory, (), now + CONTENDED_TIME);
    }

    /// A change, or a request of the kernel, has been waiting for a name from `begun` until `now`. Waits that overlap
    /// count as one.
    pub(crate) fn count_wait(&mut self, begun: Instant, now: Instant) {
        let is_second_wait = self.last_wait_end.is_some_and(|last_end| {
            let overlaps_last = begun <= last_end;
            !overlaps_last && begun < last_end + PAUSE_TIME
        });
        if is_second_wait {
            self.paused_until = Some(now + PAUSE_TIME);
        }
        self.last_wait_end = Some(now);
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use keelfs_fs::{Location, Name};

    #[test]
    fn a_name_is_cached_while_it_is_reused_and_delays_nobody() {
        let at = Location { parent: Ino(2), name: Name::new(b"name").unwrap() };
        let name = CachedName { at, found: Some(Ino(3)) };
        // In the future, because the maps sweep by the real clock.
        let start = Instant::now() + Duration::from_secs(3600);
        let time = |ms| start + Duration::from_millis(ms);
        let lookups = |policy: &mut Policy, times: [u64; 3]| times.map(|ms| policy.note_lookup(&name, time(ms)));
        let policy = &mut Policy::default();
        assert_eq!(lookups(policy, [0, 1000, 1999]), [false, false, true]);
        policy.mark_changed_by_other(Ino(3), time(2000));
        assert_eq!(lookups(policy, [2001, 2999, 3000]), [false, false, true]);
        policy.count_wait(time(3000), time(3040));
        policy.count_wait(time(3020), time(3060));
        assert!(policy.note_lookup(&name, time(3100)), "waits that overlap count as one");
        policy.count_wait(time(3960), time(4000));
        assert_eq!(lookups(policy, [8500, 8999, 9000]), [false, false, true]);
        policy.mark_contended(Ino(2), time(10_000));
        assert_eq!(lookups(policy, [69_500, 69_999, 70_000]), [false, false, true]);
    }
}
