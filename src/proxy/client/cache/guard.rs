//! Lets a front end pass an answer on to the kernel, which caches the answer too.
//!
//! That can race with an invalidation:
//!
//! 1. The mount gets the attributes of inode 5 from the cache.
//! 2. An invalidation of inode 5 arrives. The kernel has nothing to drop yet.
//! 3. The mount gives the attributes to the kernel, which keeps them although they are outdated.
//!
//! So before step 3, the front end takes a [`CacheGuard`], asks the guard whether the answer is still valid, and holds
//! the guard until the kernel has the answer.

use super::parts::{Cache, Lease};
use super::values::{Key, Value};
use keelfs_fs::{Answer, Attributes, Object, Query};
use parking_lot::RwLockReadGuard;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The kernel rounds timeouts up. So it may keep an answer only until this long before the end of the lease.
const KERNEL_MARGIN: Duration = Duration::from_millis(20);

/// Blocks invalidations while it exists.
pub struct CacheGuard<'a> {
    cache: &'a Cache,
    /// An invalidation needs this lock for writing.
    lease: RwLockReadGuard<'a, Lease>,
    /// For a borrowed inode, which the cache does not answer for: its current attributes, and how long the delegation
    /// remains usable.
    pub(crate) borrowed: Option<(Attributes, Duration)>,
}

/// How long the kernel may cache an answer: for `time`, unless one of the `dependencies` is invalidated before.
pub struct Validity {
    pub time: Duration,
    pub dependencies: Arc<[Object]>,
}

impl Cache {
    pub(crate) fn block_invalidations(&self) -> CacheGuard<'_> {
        CacheGuard { cache: self, lease: self.lease.read(), borrowed: None }
    }
}

impl CacheGuard<'_> {
    /// How long the kernel may cache these attributes as the answer to a query. `None`: not at all, because they are
    /// outdated or the lease is about to end.
    pub fn validity(&self, query: &Query, attributes: &Attributes) -> Option<Validity> {
        let CacheGuard { cache, lease, borrowed } = self;
        if !lease.is_valid(&cache.awake) {
            return None;
        }
        let lease_left = lease.period.as_ref()?.end.saturating_duration_since(Instant::now());
        let time = lease_left.checked_sub(KERNEL_MARGIN)?;

        if let Some((current, usable_time)) = borrowed {
            // Only this client can change a borrowed inode. The front end gets an invalidation of the inode at each
            // change, and before the return. So the inode is the only dependency.
            let dependencies = Arc::new([Object::Inode(current.ino)]);
            return (current == attributes).then(|| Validity { time: time.min(*usable_time), dependencies });
        }

        let cached = cache.current_entry(lease, &Key::Answer(query.clone()))?;
        let is_same = matches!(&cached.value, Value::Answer(Ok(Answer::Attributes(found))) if found == attributes);
        is_same.then(|| Validity { time, dependencies: cached.dependencies.clone() })
    }
}
