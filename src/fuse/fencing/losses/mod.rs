//! Which programs may have lost changes that this mount had queued.
//!
//! With write-behind, a change returns before the cluster has it. If the mount's session then ends, the change is lost,
//! and its program must get errors instead of building on it.
//!
//! It is not enough to fail the descriptors through which the lost changes were made. Take the shell command
//! `cp a DIR/b && keelfs sync DIR && rm a`:
//!
//! 1. `cp` queues its changes, and exits with success.
//! 2. The session ends, and `b` is lost.
//! 3. `keelfs sync` starts. It is a new process, and never opens `b`. If it succeeded, `rm` would delete the only copy.
//!
//! So the rules are about whole [programs](crate::callers::program), such as that shell with all its commands. In the
//! example, `keelfs sync` fails because it belongs to the same program as `cp`. A program is identified by the *SIDs*
//! of its processes, the ids that setsid(2) assigns. Below, "older" means that the program or the open file existed at
//! the time of the loss:
//!
//! | the caller | fails with `EIO` |
//! |---|---|
//! | a *writer*: an older program that had changes in the queue | every change and every sync |
//! | an older service or container in another cgroup than all writers | a sync of an inode with lost changes |
//! | any other older program, as it may sync for a writer | a sync of an inode with lost changes, or of any directory |
//! | a worker of the kernel, as for a loop device | changes and syncs through an older open file with lost changes |
//!
//! [`rules`] applies this table, and [`callers`] finds the program of a caller. [`queue`] keeps track of the writers,
//! and records a loss. [`earlier`] adds the losses of former mounts at this path. [`hit`] lists the affected processes.

mod callers;
mod earlier;
mod hit;
mod queue;
mod records;
mod rules;

pub use callers::IDENTIFY_TIME;
pub use records::Losses;
