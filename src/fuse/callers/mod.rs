//! Who has sent a request. The kernel names only a thread, so all else comes from [`/proc`](keelfs_base::proc).
//!
//! A [program](program::Program) is what a loss of changes concerns: the processes with one *SID*, and those that work
//! for them. The SID is the id that setsid(2) assigns and children inherit. In this crate, "session" always means the
//! mount's session with the cluster.
//!
//! A lock concerns a part of a program: the [lineage](lineage::Lineage) that descends from the process that took the
//! lock.
//!
//! **A caller that cannot be identified counts as whoever has suffered a loss.** The kernel gives all callers from
//! other pid namespaces the id 0. These can be mistaken only for each other, so they count as one old process.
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
