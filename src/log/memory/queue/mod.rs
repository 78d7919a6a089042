//! The state that callers and the writer share: the log in memory, and the queue that keeps all changes in order.
//!
//! A caller never writes a record itself; only the log's *writer* does, normally on a thread of its own. With
//! [`Shared::submit`], a caller changes the log in memory and queues [`Job`]s, both under one lock. Its last job is a
//! *callback*, which tells the caller when the jobs before it are durable. The writer executes the jobs in order. So
//! the records on disk have the same order as the changes in memory, and the log in memory is ahead of the disk by the
//! jobs that are not completed yet.
//!
//! For example, a follower appends entry 42, and a new leader replaces that entry before it is written. The queue is
//! then: entry 42, callback, truncation, another entry 42, callback. The writer writes both entries, but only the
//! position of the second may enter the log's index, which says where each entry is stored. So each queued entry has a
//! *serial*, a number that is never used again. So has each queued *import*: a body that is stored without its entry.
//!
//! The writer takes all queued jobs as one *batch*, and syncs once. With each batch it also records two facts for the
//! next start:
//!
//! * The *committed point*: the last entry that is known to be committed.
//! * How far the previous sync went. By this, recovery tells damage to durable records from a write that a crash has
//!   interrupted. A sync is *unproven* until a later record says how far it went.
//!
//! So after the last batch, the sync of that batch is unproven, and Raft may still advance the committed point. If no
//! further batch follows soon, the writer writes a *mark*: a small record with only these two facts.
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
