//! Plans the system calls with which the [replay process](super) repeats a change of another mount.
//!
//! A *plan* is a list of *steps*: calls, each with the names that the process is shown. For example, another mount has
//! renamed `d/a` to `d/b`. The plan is one call, `rename("d/a", "d/b")`, during which the process is shown the inode at
//! `a`, and nothing at `b`. If `d` itself has moved since, the call uses the present path of `d`, because a watch
//! belongs to an inode and not to a path.
//!
//! The calls change nothing in the cluster, but they do change the kernel's cache, and must not harm programs:
//!
//! * The kernel unlinks or moves the inode that it is shown. So it is shown an inode of the tree only if its cache then
//!   agrees with the present tree: an unlinked inode has no name left, and a moved inode is still at the target of the
//!   rename. Otherwise the kernel is shown a placeholder.
//! * If a name is shown differently than it is now, the kernel drops the *present* inode, which has the name now, from
//!   its cache. A file system that is mounted there is then unmounted, and a file that is open there appears as deleted
//!   in `/proc`. So a change of a mount point's name is not repeated. Nor is the change of an open file's name, if the
//!   event is [late](Timing::Late).
//!
//! If a change is not repeated, the watchers are only told to *look again*: a call that sets the times raises
//! `IN_ATTRIB` or `IN_MODIFY`, and needs no name to be shown differently.

mod events;
mod inodes;
mod names;
mod planner;
mod steps;

pub use events::Timing;
pub use names::NameChanges;
pub use planner::Planner;
pub use steps::ReplayStep;
