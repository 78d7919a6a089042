//! Keeps the [names that the kernel caches](crate::kernel_cache::names) current.
//!
//! The kernel may cache a name for 40 ms, and the mount records each such permission as a *grant*. The mount cannot
//! safely make the kernel drop a name early. So once the mount has heard of a change of the name or its inode, the
//! grant is *in doubt*, and the mount keeps the kernel from using the name. The rules apply at three moments:
//!
//! * [`lookup`] decides whether the kernel may cache the result of a lookup.
//! * [`search`] delays the reply with a directory's attributes while a name in it may be wrong. That stops the use of
//!   the name, because the kernel first needs these attributes to check the permission to search the directory.
//! * [`changes`] updates the grants after a change of this mount, such as a rename.
//!
//! All three use the [`checks`] of a single name.
//!
//! The 40 ms begin only when the caller, the thread that has made the lookup, runs again and *processes* the reply. A
//! *late reply* is one that is still unprocessed, and so can make a name valid even after the name has been changed.
//! The kernel does not report the processing. So the mount waits for [proof](crate::callers::threads): the caller has
//! sent another request, has gone to sleep, or has run in user mode.

mod changes;
mod checks;
mod lookup;
mod search;

pub use changes::ChangedName;
