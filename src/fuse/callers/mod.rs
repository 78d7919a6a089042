//! Who has sent a request. The kernel names only a thread, so all else comes from [`/proc`](keelfs_base::proc).
//!
//! The mount needs to know more for checks of permissions, and after a *loss*: when its session with the cluster ends,
//! locks and queued changes are lost, and the processes that rely on them must get errors. For example, a shell script
//! has lost its lock, and then starts `cp`. That `cp` must fail, although it has never held the lock itself.
//!
//! * A lost lock concerns the process that took the lock, and what it has started since. A caller's
//!   [lineage](lineage::Lineage) shows whether it is one of them.
//! * Lost changes concern a whole [program](program::Program): the processes with one *SID*, and those that work for
//!   them. The SID is the id that setsid(2) assigns and children inherit. In this crate, "session" always means the
//!   mount's session with the cluster.
//!
//! **A caller that cannot be identified counts as affected by every loss.** The kernel gives all callers from other pid
//! namespaces the id 0. These can be mistaken only for each other, so they count as one old process.
//!
//! | module | tells |
//! |---|---|
//! | `process` | what the files in `/proc` say of its process |
//! | `program` `lineage` | to whom a process belongs |
//! | `rights` | its groups and capabilities |
//! | `signals` | whether it is killed or interrupted |
//! | `threads` | whether it has left a section of the kernel |
//! | `intent` | which name it is creating |
//! | `mounts` | what it has mounted |
//! | `replay` | whether it is the mount's own replay process, and what that process is shown |

pub mod intent;
pub mod lineage;
pub mod mounts;
pub mod process;
pub mod program;
pub mod replay;
pub mod rights;
pub mod signals;
pub mod threads;

/// The thread id of a caller that the mount cannot see, because it is in another pid namespace.
pub const UNKNOWN_THREAD: u32 = 0;
