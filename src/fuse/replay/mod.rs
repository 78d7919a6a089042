//! The mount option `notify`: inotify reports the changes of other mounts.
//!
//! The kernel raises inotify events only for local system calls, and FUSE has no message that raises one. So a child
//! process, the *replay process*, repeats each change of another mount as a system call on this mount. The mount
//! answers the call without changing anything, and the kernel raises the events.
//!
//! For example, another mount removes `a`, and the node reports that event. The mount shows `a` to the replay process
//! as if it still existed, and has the process call `unlink("a")`. The mount replies with success, and the kernel
//! raises `IN_DELETE`.
//!
//! No request of the replay process becomes a command, and no other process sees an old name.
//!
//! | layer | modules | contents |
//! |---|---|---|
//! | 1 | `calls` | the code that runs in the replay process, and the system calls that it executes |
//! | 2 | `process` `answers` | how the mount starts that process and sends it calls; the replies to its FUSE requests |
//! | 3 | `plan` `restores` | which calls raise an event, and which old names they need; the events of a restore |
//! | 4 | `follow` | the task that fetches the cluster's events, and has them replayed in order |

pub mod answers;
pub mod calls;
pub mod follow;
mod plan;
mod process;
mod restores;
