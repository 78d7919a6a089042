//! The [`Cache`], and the [`Lease`] under which its values are valid.

use super::values::{ANSWER_BYTES, Cached, Key, Weight};
use crate::client::ahead::ReadAhead;
use crate::client::changes::Changes;
use futures_util::future::BoxFuture;
use keelfs_base::uptime::Awake;
use keelfs_fs::{Object, Sequence, SessionId};
use parking_lot::{RwLock, RwLockReadGuard};
use quick_cache::OptionsBuilder;
use std::net::SocketAddr;
use std::ops::Range;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Instant;
use tokio::sync::Notify;

/// The record of touched objects may hold one object for every so many bytes of the cache.
const BYTES_PER_TOUCHED: u64 = 1024;

/// The part of a full cache that is reserved for answers in frequent use. The rest must hold new answers until their
/// first use: `find` lists a whole directory before it looks at the first file.
const HOT_PART: f64 = 0.5;

/// The cache consists of shards with a lock each, and refuses a value above half a shard. So a shard gets at least
/// about this size, whatever the number of processors.
const SHARD_BYTES: u64 = 16 << 20;
/// More shards would not help: a mount has only a few threads.
const SHARDS_MAX: u64 = 8;

/// Tells the front end which objects were touched; `None`: everything. It is called before the client confirms the
/// invalidation to its node.
pub type OnDrop = Box<dyn Fn(Option<&[Object]>) + Send + Sync>;

pub(super) const EVERYTHING: Option<&[Object]> = None;

/// Lets the front end delay the confirmation of an invalidation, after [`OnDrop`]. A mount cannot make the kernel drop
/// a cached name, and so must wait until the name has expired there. Meanwhile, other answers can be used.
pub type Delay = Box<dyn Fn() -> BoxFuture<'static, ()> + Send + Sync>;

pub struct Cache {
    pub(crate) lease: RwLock<Lease>,
    /// The cached values, including outdated ones.
    pub(crate) entries: quick_cache::sync::Cache<Key, Arc<Cached>, Weight>,
    pub(super) awake: Awake,
    pub(super) on_drop: OnDrop,
    /// Called after `on_drop`, but only for the invalidations that the node sends, and not for own changes.
    pub(crate) on_change_by_other: OnceLock<OnDrop>,
    pub(crate) delay: OnceLock<Delay>,
    /// Somebody has looked into the cache since the last call of [`Cache::take_is_used`].
    is_used: AtomicBool,
    /// Wakes the [task that gets a lease](crate::client::lease).
    pub(crate) lease_wanted: Arc<Notify>,
    pub(crate) ahead: ReadAhead,
}

/// The client's lease, and what was touched.
pub struct Lease {
    pub(crate) node: Option<SocketAddr>,
    /// From when the last renewal was requested until the lease runs out. `None`: the lease was ended.
    pub(super) period: Option<Range<Instant>>,
    pub(crate) changes: Changes,
    /// The client's newest session, and the sequence number of its next command. The node treats the session's commands
    /// from that number on as own changes.
    pub(super) next_sequence: Option<(SessionId, Sequence)>,
    /// The outcome of an own change is unknown, so this lease must not be renewed.
    pub(super) is_abandoned: bool,
}

impl Lease {
    /// The monotonic clock stands still while the machine sleeps, so a sleep ends the lease.
    pub(super) fn is_valid(&self, awake: &Awake) -> bool {
        self.period.as_ref().is_some_and(|period| Instant::now() < period.end && awake.since(period.start))
    }

    pub(crate) fn is_current(&self, cached: &Cached) -> bool {
        self.changes.are_untouched(&cached.dependencies, cached.requested_at)
    }
}

impl Cache {
    pub(crate) fn new(bytes_max: u64, on_drop: OnDrop) -> Cache {
        // This assumes that an average value is twice as large as the smallest.
        let options = OptionsBuilder::new()
            .weight_capacity(bytes_max)
            .estimated_items_capacity(bytes_max as usize / (2 * ANSWER_BYTES))
            .shards((bytes_max / SHARD_BYTES).clamp(1, SHARDS_MAX) as usize)
            .hot_allocation(HOT_PART)
            .build()
            .expect("both capacities are set");
        let entries = quick_cache::sync::Cache::with_options(options, Weight, Default::default(), Default::default());
        let changes = Changes::new((bytes_max / BYTES_PER_TOUCHED) as usize);
        Cache {
            lease: RwLock::new(Lease { node: None, period: None, changes, next_sequence: None, is_abandoned: false }),
            entries,
            awake: Awake::new(),
            on_drop,
            on_change_by_other: OnceLock::new(),
            delay: OnceLock::new(),
            is_used: AtomicBool::new(false),
            lease_wanted: Arc::default(),
            ahead: ReadAhead::new(bytes_max),
        }
    }

    pub(crate) fn resize(&self, bytes_max: u64) {
        self.entries.set_capacity(bytes_max);
    }

    pub(crate) fn has_lease(&self) -> bool {
        self.valid_lease().is_some()
    }

    /// The lease, if cached answers may be used now. This counts as a use of the cache.
    pub(crate) fn valid_lease(&self) -> Option<RwLockReadGuard<'_, Lease>> {
        self.is_used.store(true, Ordering::Relaxed);
        let lease = self.lease.read();
        if lease.is_valid(&self.awake) { Some(lease) } else { None }
    }

    pub(crate) fn take_is_used(&self) -> bool {
        self.is_used.swap(false, Ordering::Relaxed)
    }
}

impl Drop for Cache {
    fn drop(&mut self) {
        // Wake the task of the lease, which then finds the cache gone, and ends.
        self.lease_wanted.notify_one();
    }
}
