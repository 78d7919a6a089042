//! Which names are worth caching. A cached name saves requests, but delays the client that changes it.

use super::grants::CachedName;
use crate::kernel_cache::expiring::Expiring;
use keelfs_fs::Ino;
use std::time::{Duration, Instant};
use xxhash_rust::xxh3::xxh3_64_with_seed;

/// A name is cached at its second lookup within this time.
const REUSE_TIME: Duration = Duration::from_secs(1);
/// No other client may have changed the directory or the inode for this time.
const QUIET_TIME: Duration = Duration::from_secs(1);
/// After a change had to wait for a name, no name in that directory is cached for this time.
const CONTENDED_TIME: Duration = Duration::from_secs(60);
/// If two waits fall within this time, no name at all is cached for this time. So waits take at most 2 % of the time.
const PAUSE_TIME: Duration = Duration::from_secs(5);

#[derive(Default)]
pub struct Policy {
    /// The hashes of recent lookups.
    looked_up: Expiring<u64, ()>,
    changed_by_others: Expiring<Ino, ()>,
    contended: Expiring<Ino, ()>,
    last_wait_end: Option<Instant>,
    paused_until: Option<Instant>,
}

impl Policy {
    /// Record a lookup. Returns whether its result should be cached.
    pub fn note_lookup(&mut self, CachedName { at, found }: &CachedName) -> bool {
        let now = Instant::now();
        let hash = xxh3_64_with_seed(at.name.as_bytes(), at.parent.0);
        let is_reused = self.looked_up.get(&hash).is_some();
        self.looked_up.insert(hash, (), now + REUSE_TIME);
        let is_quiet = |ino| self.changed_by_others.get(&ino).is_none();
        let is_paused = self.paused_until > Some(now);
        is_reused && is_quiet(at.parent) && found.is_none_or(is_quiet) && !self.is_contended(at.parent) && !is_paused
    }

    pub fn is_contended(&self, directory: Ino) -> bool {
        self.contended.get(&directory).is_some()
    }

    pub fn note_change_by_other(&mut self, ino: Ino) {
        self.changed_by_others.insert(ino, (), Instant::now() + QUIET_TIME);
    }

    pub fn note_contention(&mut self, directory: Ino) {
        self.contended.insert(directory, (), Instant::now() + CONTENDED_TIME);
    }

    /// Somebody has been waiting for a name since this time. Waits that overlap count as one.
    pub fn note_wait(&mut self, begun: Instant) {
        let now = Instant::now();
        if self.last_wait_end.is_some_and(|last| last < begun && begun < last + PAUSE_TIME) {
            self.paused_until = Some(now + PAUSE_TIME);
        }
        self.last_wait_end = Some(now);
    }
}
