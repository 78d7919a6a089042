//! Keeps the [names that the kernel caches](crate::kernel_cache::names) current. The rules apply at three moments:
//!
//! * [`lookup`] decides whether the kernel may cache the result of a lookup.
//! * [`search`] delays the reply with a directory's attributes while a name in it is in doubt.
//! * [`changes`] updates the grants after a change of this mount, such as a rename.
//!
//! All three use the [`checks`] of a single name.

mod changes;
mod checks;
mod lookup;
mod search;

pub use changes::ChangedName;
