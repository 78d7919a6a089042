//! The kernel may cache the name of a busy directory for a tick of its clock. That saves most requests of a long path.
//!
//! No notification for names is safe, so a cached name can only expire. Its time counts from when the thread processes
//! the reply, which can be after the end of any lease. So a change cannot wait for that. Instead, a path waits.
//!
//! Before the kernel uses a name, it checks the permission to search the parent. A change of the name also changes the
//! parent, so the kernel then asks for the parent's attributes. That reply waits until the old name has expired.
//! [`paths`](crate::operations::paths) applies the rules, and docs/kernel.md lists them.

mod cached;
mod grants;
#[cfg(test)]
mod tests;

pub use cached::{CachedNames, NAME_TIME, UnsentGrant};
