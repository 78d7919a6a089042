//! The answers that a client caches while it has a lease of a node. (`raft::leases` has the rules of leases.)
//!
//! Each answer comes with its *dependencies*: the inodes and names whose change would outdate it. The answer is valid
//! as long as the lease lasts, and no dependency was touched since the answer was *requested*. For example, the client
//! asks for the attributes of inode 5. Before the response arrives, the node sends an invalidation of inode 5. The
//! response is cached, but never used, because the invalidation is later than the request.
//!
//! An invalidation only records [when objects were touched](super::changes), and does not search the cache. An outdated
//! answer is recognized when it is next looked up, or is evicted when its memory is needed. The times of requests and
//! touches come from a *logical clock*, a counter that rises with each invalidation.
//!
//! The *front end*, such as a mount, may pass answers on to the kernel, which caches them too. So the cache reports
//! each invalidation to the front end ([`OnDrop`]).
//!
//! `parts` defines the [`Cache`], and `values` what it stores. `answers` stores and finds answers. They are outdated by
//! the node's invalidations (`renewals`), and by the client's own commands (`own_changes`), whose `replies` update some of
//! them. `guard` tells the front end how long the kernel may cache an answer.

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
