//! Lets the kernel cache the names that programs use again and again, for 40 ms. That saves most requests of a path.
//!
//! The mount cannot safely make the kernel drop a name, so a cached name can only expire. For example, the kernel has
//! cached `etc/app.conf`, and another mount renames a new file to that name. This mount hears of the rename, waits
//! until the name has expired, and only then confirms the change to its node. The rename completes after that.
//!
//! That wait is not enough. The 40 ms count from when the thread processes the reply to its lookup, and a stalled
//! thread can outlast any lease. So correctness depends on a second wait:
//!
//! 1. A cached name is *in doubt* once a change of it has been announced.
//! 2. Before the kernel uses a name, it checks the permission to search the parent. While a name is in doubt, the
//!    kernel may not cache the parent's attributes, and so must ask for them.
//! 3. The reply waits until each name in doubt has proved right, or has expired.
//!
//! [`paths`](crate::operations::paths) applies the rules to requests, and docs/kernel.md lists them.

mod cached;
mod grants;
mod policy;
#[cfg(test)]
mod tests;

pub use cached::CachedNames;
pub use grants::{CachedName, GrantId};
