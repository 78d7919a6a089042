//! Plans the system calls with which the [replay process](super) repeats a change of another mount, so that the kernel
//! raises the inotify event of that change.
//!
//! The change has already happened. So that the calls succeed, the mount *shows* the process some names as they were
//! before. For example, another mount has renamed `d/a` to `d/b`. The plan is one call, `rename("d/a", "d/b")`. During
//! that call, the process is shown the inode at `a`, and nothing at `b`. If `d` itself has moved since, the call uses
//! the present path of `d`, because a watch belongs to an inode and not to a path.
//!
//! The calls change nothing in the cluster, but they do change the kernel's cache, and must not harm programs:
//!
//! * The kernel unlinks or moves the inode that it is shown. So it is shown an inode of the tree only if its cache then
//!   agrees with the present tree: an unlinked inode has no name left, and a moved inode is still at the target of the
//!   rename. Otherwise the kernel is shown a *placeholder*, an inode that is not in the tree.
//! * If a name is shown differently than it is now, the kernel drops the present inode at that name from its cache. A
//!   file system that is mounted there is then unmounted, and a file that is open there appears as deleted in `/proc`.
//!   So a change of a mount point's name is not repeated. Nor is the change of an open file's name, if the event is
//!   *late*: so old that programs have had time to open the file that has the name now.
//!
//! If a change is not repeated, the watchers are only told to *look again*: a call that sets the times raises
//! `IN_ATTRIB` or `IN_MODIFY`, and needs no name to be shown differently.
//!
//! [`events`] has the entry points. [`names`] plans for an event that changes names, and [`inodes`] for any other. They
//! ask the [`planner`] about the present tree, and build on [`steps`].

mod events;
mod inodes;
mod names;
mod planner;
mod steps;

pub use events::Timing;
pub use names::NameChanges;
pub use planner::Planner;
pub use steps::ReplayStep;
