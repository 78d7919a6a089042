//! The answers that a client caches while it has a lease of a node. (`raft::leases` has the rules of leases.)
//!
//! The node sends an *invalidation* with the objects that the changes of other clients touch. An answer is *current* if
//! none of its dependencies was touched since the answer was *requested*. For example, the client asks for the
//! attributes of inode 5. Before the response arrives, the node sends an invalidation of inode 5. The response is
//! cached, but never used.
//!
//! An invalidation only records [when objects were touched](super::changes), and does not search the cache. An outdated
//! answer is recognized when it is next looked up, or is evicted when its memory is needed.
//!
//! The front end may pass answers on to the kernel, which caches them too. So the cache reports each invalidation to
//! the front end ([`OnDrop`]).

mod answers;
mod guard;
mod own_changes;
mod parts;
mod renewals;
mod replies;
mod values;

pub(crate) use answers::CacheFill;
pub use guard::{CacheGuard, Validity};
pub use parts::{Cache, Delay, Lease, OnDrop};
pub(super) use renewals::{LeaseStatus, RenewalKind};
pub(super) use values::{Cached, Key, Value};

#[cfg(test)]
mod tests;
