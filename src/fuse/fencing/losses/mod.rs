//! Which programs may have lost changes that this mount had queued.
//!
//! With write-behind, a change returns before the cluster has it. The programs with queued changes are the *writers*.
//! If the queue never reaches the cluster, as when the session ends, that is a *loss*, and the writers must get errors
//! instead of building on it.
//!
//! It is not enough to fail the descriptors through which the lost changes were made. Take the shell command `cp a
//! DIR/b && keelfs sync DIR && rm a`:
//!
//! 1. `cp` queues its changes, and exits with success.
//! 2. The session ends, and `b` is lost.
//! 3. `keelfs sync` starts. It is a new process, and never opens `b`. If it succeeded, `rm` would delete the only copy.
//!
//! So the rules are about whole [programs](crate::callers::program), such as that shell with all its commands. Below,
//! "older" means that the program or the open file existed at the time of the loss:
//!
//! | the caller | fails with `EIO` |
//! |---|---|
//! | an older program that was a writer | every change and every sync |
//! | an older service or container in another cgroup than all writers | a sync of an inode with lost changes |
//! | any other older program, as it may sync for a writer | a sync of an inode with lost changes, or of any directory |
//! | a worker of the kernel, as for a loop device | changes and syncs through an older open file with lost changes |

mod callers;
mod earlier;
mod hit;
mod queue;
mod records;
mod rules;

pub use callers::IDENTIFY_TIME;
pub use records::Losses;
