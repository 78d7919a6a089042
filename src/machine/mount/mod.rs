//! The mounts of this machine: their mount points, the process that serves a mount, and the restart of the programs
//! that a failed mount has broken.
//!
//! The crate `fuse` answers the kernel's requests. Everything around that is here:
//!
//! * **Before the mount**, [`points`] checks the mount point, and [`overlap`] the other mounts. [`guard`] closes the
//!   local directory. [`next_boot`] predicts refusals.
//! * **The process** of a mount runs [`serving`]. Either a user starts that process, and learns the result through
//!   [`parent`], or a node starts it and keeps it running ([`beside_node`]). [`running`] reads its options.
//! * **After a failure**, programs that have lost their mount, a lock or changes need a restart. [`dead_mounts`] finds
//!   those that hold a dead mount, `restarts` restarts them, and `incidents` tells the cluster. [`last_session`] finds
//!   the session that a node's dead mount has left behind.
//!
//! A system call on a mount may never return, as when the cluster has no majority. So this code reads the kernel's
//! tables where it can, and [`probe`] makes its calls with a time limit.

pub mod beside_node;
pub mod dead_mounts;
pub mod guard;
mod incidents;
pub(crate) mod last_session;
pub mod metrics;
pub mod next_boot;
pub mod options;
pub(crate) mod overlap;
pub mod parent;
pub mod points;
pub mod probe;
mod restarts;
pub mod running;
pub mod serving;
mod siblings;
