//! Lets the kernel cache the names that programs use again and again, for a *cache time* of 40 ms. Otherwise each
//! component of a path costs one request.
//!
//! The mount cannot safely make the kernel drop a name: the notification for that locks the directory, and so could
//! deadlock. A cached name can only expire. For example, the kernel has cached `etc/app.conf`, and another mount
//! renames a new file to that name. This mount hears of the rename, waits until the name has expired, and only then
//! confirms the change to its node.
//!
//! That wait is not enough, because the rename does not wait for this mount without limit. The cache time begins only
//! when the thread that has looked up the name processes the reply. A thread that gets no processor time may do so
//! after the rename has completed, and would then make the old name valid. So correctness depends on a second wait:
//!
//! 1. A cached name is *in doubt* once the mount has heard of a change that touches it.
//! 2. Before the kernel uses a name, it checks the permission to search the parent. While a name is in doubt, the
//!    kernel may not cache the parent's attributes, and so must ask the mount for them.
//! 3. The mount delays that reply until a new lookup has confirmed each name in doubt, or the name has expired.
//!
//! [`paths`](crate::operations::paths) applies the rules to requests, and docs/kernel.md lists them.

mod cached;
mod grants;
mod policy;
#[cfg(test)]
mod tests;

pub use cached::CachedNames;
pub use grants::{CachedName, GrantId};
