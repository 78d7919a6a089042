//! The kernel may cache the name of a busy directory for a tick of its clock. That saves most requests of a long path.
//!
//! No notification for names is safe, so a cached name can only expire. A change of the name waits for that: the mount
//! confirms it to its node only then.
//!
//! But the time of a name counts from when the thread processes the reply, and a stalled thread can outlast any lease. So
//! safety does not depend on that wait. Before the kernel uses a name, it checks the permission to search the parent. A
//! change of the name also changes the parent, so the kernel then asks for the parent's attributes. That reply waits if
//! the old name has still not expired. [`paths`](crate::operations::paths) applies the rules, and docs/kernel.md lists
//! them.

mod cached;
mod grants;
#[cfg(test)]
mod tests;

pub use cached::{CachedNames, NAME_TIME, UnsentNameGrant};
