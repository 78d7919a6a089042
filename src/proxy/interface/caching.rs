//! How a front end turns the cache on, and keeps its own caches, such as those of the kernel, consistent with it.

use crate::client::cache::Cache;
use crate::{CacheGuard, Delay, OnDrop, Proxy};
use keelfs_fs::Ino;
use std::sync::Arc;

impl Proxy {
    /// Cache up to about `bytes_max` bytes of answers.
    ///
    /// `on_drop` is called with the objects that a change touches, before that change completes. When `on_drop`
    /// returns, the front end must no longer use earlier answers about these objects.
    pub fn enable_cache(&self, bytes_max: u64, on_drop: OnDrop) {
        let cache = self.shared.cache.get_or_init(|| Arc::new(Cache::new(bytes_max, on_drop)));
        let client = self.shared.client.clone();
        tokio::spawn(crate::client::lease::maintain(client, Arc::downgrade(cache), cache.lease_wanted.clone()));
    }

    /// What no longer fits is evicted at once.
    #[doc(hidden)]
    pub fn resize_cache(&self, bytes_max: u64) {
        if let Some(cache) = self.shared.cache.get() {
            cache.resize(bytes_max);
        }
    }

    /// Set a function that is called after `on_drop`, but only for changes that may come from another client. The
    /// kernel does not see such a change, so a mount has more to do than for its own. Call this right after
    /// [`Proxy::enable_cache`].
    pub fn report_changes_of_others(&self, report: OnDrop) {
        if let Some(cache) = self.shared.cache.get() {
            cache.on_change_by_other.get_or_init(|| report);
        }
    }

    /// For a front end that cannot drop every answer within `on_drop`: a change of another client then also waits for
    /// `delay`. The delay must be much shorter than a lease. Call this right after [`Proxy::enable_cache`].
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
    pub(crate) fn hold_cache(&self) -> Option<CacheGuard<'_>> {
        Some(self.shared.cache.get()?.block_invalidations())
    }

    /// As [`Proxy::hold_cache`], to pass on the attributes of an inode, which may be borrowed. `None`: the kernel must
    /// not cache them.
    pub fn hold_attributes(&self, ino: Ino) -> Option<CacheGuard<'_>> {
        match self.behind.get() {
            Some(behind) => behind.hold_attributes(ino),
            None => self.hold_cache(),
        }
    }
}
