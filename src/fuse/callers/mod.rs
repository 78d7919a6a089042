//! Finds out about the *caller*: the thread whose system call has caused a request of the kernel. A request has only
//! the caller's thread id (`tid`), user and group. All else comes from [`/proc`](keelfs_base::proc).
//!
//! The mount needs to know more for checks of permissions, and when locks or queued changes are lost. For example, a
//! shell script has lost its lock, and then starts `cp`. That `cp` must fail, although it has never held the lock
//! itself.
//!
//! * A lost lock concerns the process that took the lock, and the processes that it has started since. A caller's
//!   [lineage](lineage::Lineage) shows whether it is one of them.
//! * Lost changes concern a whole [program](program::Program), which is identified by *SIDs*. The SID is the id that
//!   setsid(2) assigns and children inherit. It is not called a session here, because that word means the mount's
//!   session with the cluster.
//!
//! **A caller that `/proc` does not show counts as affected by every loss.** Callers in other pid namespaces are an
//! exception. The kernel gives them all the id 0, so the mount can tell them from every visible process, but not from
//! each other. Together they count as one process that has run since the boot.
//!
//! | module | what it tells about a caller |
//! |---|---|
//! | `process` | what the files in `/proc` say of its process |
//! | `program` `lineage` | its program, and its ancestors |
//! | `rights` | its groups and capabilities |
//! | `signals` | whether it is killed |
//! | `threads` | whether it has run far enough in the kernel to have processed a reply |
//! | `intent` | which system call it is making |
//! | `mounts` | the mounts in its namespace |
//! | `replay` | whether it is the replay process |

pub mod intent;
pub mod lineage;
pub mod mounts;
pub mod process;
pub mod program;
pub mod replay;
pub mod rights;
pub mod signals;
pub mod threads;

/// The thread id of a caller in another pid namespace.
pub const UNKNOWN_THREAD: u32 = 0;
