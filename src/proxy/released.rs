//! Earlier names of methods, kept for programs that use the library. Each only calls the present method.

use crate::{CacheGuard, Client, OnDrop, Proxy};

#[doc(hidden)]
impl Client {
    pub fn is_limited(&self) -> bool {
        self.is_scoped()
    }
}

#[doc(hidden)]
impl Proxy {
    pub fn keep_answers(&self, bytes_max: u64, on_drop: OnDrop) {
        self.enable_cache(bytes_max, on_drop);
    }

    pub fn hold_answers(&self) -> Option<CacheGuard<'_>> {
        self.hold_cache()
    }
}
