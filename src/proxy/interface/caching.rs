//! How a *front end*, such as a mount, turns the cache on, and keeps its own caches consistent with it.
//!
//! The proxy may answer queries from its cache while it has a *lease*, a right that its node grants for a short time.
//! During the lease, the node tells the proxy which *objects* (inodes and names) each change touches. The change waits
//! until the proxy has confirmed that *invalidation*.
//!
//! A mount passes answers on to the kernel, which caches them too. So the front end must take part in each
//! invalidation, through the callbacks that are set here.

use crate::client::cache::Cache;
use crate::{CacheGuard, Delay, OnDrop, Proxy};
use keelfs_fs::Ino;
use std::sync::Arc;

impl Proxy {
    /// Cache up to about `bytes_max` bytes of answers, and repeat them without asking a node until a change touches
    /// them.
    ///
    /// `on_drop` is called with the objects that a change touches, before that change completes. When `on_drop`
    /// returns, the front end must no longer use earlier answers about these objects, for example in the kernel's
    /// caches.
    pub fn enable_cache(&self, bytes_max: u64, on_drop: OnDrop) {
        let cache = self.shared.cache.get_or_init(|| Arc::new(Cache::new(bytes_max, on_drop)));
        let client = self.shared.client.clone();
        // This task gets a lease when `lease_wanted` wakes it, and renews the lease. It ends when the cache is dropped.
        tokio::spawn(crate::client::lease::maintain(client, Arc::downgrade(cache), cache.lease_wanted.clone()));
    }

    /// Change how many bytes the cache may keep. What no longer fits is evicted at once.
    #[doc(hidden)]
    pub fn resize_cache(&self, bytes_max: u64) {
        if let Some(cache) = self.shared.cache.get() {
            cache.resize(bytes_max);
        }
    }

    /// Set a second function that is called after `on_drop` of [`Proxy::enable_cache`], but only for changes that may
    /// come from another client. The kernel does not see such a change, so a mount has more to do than for its own: for
    /// example, it must make the kernel look up a name again, to learn a new owner. Call this right after
    /// `enable_cache`.
    pub fn report_changes_of_others(&self, report: OnDrop) {
        if let Some(cache) = self.shared.cache.get() {
            cache.on_change_by_other.get_or_init(|| report);
        }
    }

    /// For a front end that cannot drop every answer within `on_drop`: a mount, for example, may have to wait until a
    /// name has expired in the kernel. After `on_drop`, a change of another client also waits for the future that
    /// `delay` returns. The delay must be much shorter than a lease. Call this right after [`Proxy::enable_cache`].
    pub fn delay_changes(&self, delay: Delay) {
        if let Some(cache) = self.shared.cache.get() {
            cache.delay.get_or_init(|| delay);
        }
    }

    /// Whether the proxy has a valid lease. Then `on_drop` of [`Proxy::enable_cache`] has been called for all changes
    /// that are visible now.
    pub fn has_lease(&self) -> bool {
        self.shared.cache.get().is_some_and(|cache| cache.has_lease())
    }

    /// Block invalidations until the guard is dropped. `None`: the proxy has no cache.
    ///
    /// A front end holds the guard while it passes an answer on to the kernel. Otherwise `on_drop` could run just
    /// before the kernel gets the answer, and the kernel would keep an outdated answer.
    pub(crate) fn hold_cache(&self) -> Option<CacheGuard<'_>> {
        Some(self.shared.cache.get()?.block_invalidations())
    }

    /// As [`Proxy::hold_cache`], to pass on the attributes of an inode. `None`: the kernel must not cache them, for
    /// example because the proxy has no cache.
    ///
    /// With write-behind, the inode may be *delegated* to this client, which then changes it in memory, outside the
    /// cache. The guard gets a copy of the attributes from there, to check that the answer for the kernel is still
    /// current. While the delegation is ending, the result is `None`.
    pub fn hold_attributes(&self, ino: Ino) -> Option<CacheGuard<'_>> {
        match self.behind.get() {
            Some(behind) => behind.hold_attributes(ino),
            None => self.hold_cache(),
        }
    }
}
