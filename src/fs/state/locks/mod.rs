//! Replicated advisory locks: `flock(2)`, `fcntl(2)` record locks and open file description locks, over all inodes.
//!
//! The locks of `flock(2)` are *flocks*, and all others are *POSIX locks*. These two *families* never conflict with
//! each other. A request that conflicts is refused or queued. A command that releases a lock also grants the queued
//! requests that it unblocks, in order, so every replica grants the same ones. Each exclusive grant gets a fencing
//! token, which the code also calls its `generation`.
//!
//! Deliberately absent: time. A lock ends when its owner releases it or its session ends; only sessions time out.
//!
//! Decisions:
//! * A new request is checked against held locks only, not against the queue, as on Linux. Only among waiters does the
//!   earlier one go first. Otherwise a program that takes a shared lock twice, through two descriptors, would hang as
//!   soon as a writer queues in between. Cost: readers that keep overlapping can starve a writer.
//! * An owner *converts* its flock by asking for the other mode. If that request has to wait, the owner loses its old
//!   lock meanwhile. If the request is refused, the owner keeps the old lock, so a refusal changes nothing.
//!   (`flock(2)`, section NOTES, allows the lock to be lost in both cases.)
//! * A fencing token is the index of the grant's entry, or the previous token plus one if that is higher, as when one
//!   entry grants several locks. All inodes share this sequence, so that tokens also rise when a lock file is replaced
//!   by another inode. When ranges are merged, the highest of their tokens applies.
//! * The locks of an inode are one small vector, copied on change. Cost: with thousands of locks on an inode, every
//!   change copies all of them; [`LOCKS_PER_INODE_MAX`](keelfs_base::limits::LOCKS_PER_INODE_MAX) limits that.

mod commands;
mod deadlocks;
mod inode;
#[cfg(test)]
#[expect(clippy::unwrap_used, clippy::indexing_slicing, clippy::arithmetic_side_effects, reason = "tests may panic")]
mod model;
mod queries;
mod table;

pub use inode::InodeLocks;
pub use table::Locks;
