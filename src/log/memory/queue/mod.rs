//! The state that callers and the writer share: the log in memory, and the queue that keeps all changes in order.
//!
//! A caller never writes a record itself. With [`Shared::submit`], it changes the log in memory and queues [`Job`]s,
//! both under one lock. Its last job is a *callback*, which tells the caller when the jobs before it are durable. The
//! writer executes the jobs in order. So the records on disk have the same order as the changes in memory.
//!
//! For example, a follower appends entry 42, and a new leader replaces that entry before it is written. The writer
//! writes both entries, but only the position of the second may enter the index. So each queued entry or import has a
//! *serial*, a number that is never used again.
//!
//! With each batch, the writer also records the *committed point*: the last entry that Raft has reported as committed.
//! If that point advances and no batch follows soon, the writer writes a mark.
//!
//! | file | what it holds |
//! |---|---|
//! | `job` | what the writer is asked to do |
//! | `state` | the log in memory, and the changes that queue jobs |
//! | `shared` | the lock around that state, and how the writer waits for work |

mod job;
mod shared;
mod state;

pub use job::{Batch, Done, Job, Work};
pub use shared::{SYNC_TIMING, Shared};
pub use state::{LogState, Memory};
