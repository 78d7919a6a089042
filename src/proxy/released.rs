//! Method names of earlier releases, kept so that programs that use the library still compile. New code should avoid
//! them, and call the method to which each of them forwards.

use crate::{CacheGuard, Client, OnDrop, Proxy};

#[doc(hidden)]
impl Client {
    pub fn is_limited(&self) -> bool {
        self.is_scoped()
    }
}

#[doc(hidden)]
impl Proxy {
    pub fn peek_own_changes(&self) {
        self.make_peek_see_own_changes()
    }

    pub fn keep_answers(&self, bytes_max: u64, on_drop: OnDrop) {
        self.enable_cache(bytes_max, on_drop);
    }

    pub fn hold_answers(&self) -> Option<CacheGuard<'_>> {
        self.hold_cache()
    }
}
