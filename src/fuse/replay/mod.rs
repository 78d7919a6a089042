//! The mount option `notify`: inotify reports the changes of other mounts.
//!
//! FUSE has no message for that. So a child process, the *replay process*, repeats each change as a system call on the
//! mount. The mount answers the call without changing anything, and the kernel raises the events.
//!
//! For example, another mount removes `a`, and the node reports that event. The mount shows `a` to the replay process
//! as if it still existed, and has the process call `unlink("a")`. The mount replies with success, and the kernel
//! raises `IN_DELETE`.
//!
//! No request of the replay process becomes a command, and no other process sees an old name. docs/kernel.md has all
//! rules.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `calls` | the replay process, and the calls that it executes |
//! | 2 | `process` `answers` | the mount starts that process and sends it calls; it answers its requests |
//! | 3 | `plan` `restores` | which call raises an event, and what the process is shown meanwhile; the events of a restore |
//! | 4 | `follow` | gets the events of the cluster, one after the other |

pub mod answers;
pub mod calls;
pub mod follow;
mod plan;
mod process;
mod restores;
