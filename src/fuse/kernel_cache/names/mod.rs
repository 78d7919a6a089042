//! The kernel may cache names that programs use again and again, for 40 ms. That saves most requests of a path.
//!
//! No notification for names is safe, so a cached name can only expire. A change by another client waits for that: the
//! mount confirms the change to its node only then.
//!
//! But the time of a name counts from when the thread processes the reply, and a stalled thread can outlast any lease. So
//! safety does not depend on that wait. Before the kernel uses a name, it checks the permission to search the parent.
//! While a name is in doubt, the kernel may not cache the parent's attributes, and so asks for them. That reply waits
//! until the name has proved right, or has expired. [`paths`](crate::operations::paths) applies the rules, and
//! docs/kernel.md lists them.

mod cached;
mod grants;
mod policy;
#[cfg(test)]
mod tests;

pub use cached::CachedNames;
pub use grants::{CachedName, GrantId};
