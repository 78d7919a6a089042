//! What the writer is asked to do: the jobs in its queue, and the callbacks by which it reports their results.
//!
//! Callers change the log in memory, and queue a [`Job`] for each change. The *writer* turns the jobs into records on
//! disk. A job concerns entries, the node's Raft vote, or a *body*: the bulk data of an entry, such as a write's bytes.
//!
//! With each [`Batch`] of jobs, the writer also records the *committed point*, the last entry that is known to be
//! committed. When no job is queued, it can write a *mark* instead: a small record that holds only the committed point,
//! and how far the last sync went.
//!
//! An entry or a body may be replaced while its job is queued, for example entry 42 by a new leader's entry 42. So such
//! a job has a `serial`, a number that is never used again. By the serial, the writer sees whether what it has written
//! is still current. The [parent module](super) has the whole example.

use bytes::Bytes;
use std::sync::Arc;

use crate::entry::EntryId;
use crate::error::StorageError;

/// One step of the writer. The writer executes them in order.
pub enum Job {
    /// The next entry of the Raft log.
    Entry {
        id: EntryId,
        serial: u64,
        command: Bytes,
        body: Bytes,
    },
    /// A body without its entry, such as a copy from a peer. `index` is the log index of that entry.
    Import {
        index: u64,
        serial: u64,
        body: Bytes,
    },
    /// An intact copy of an entry that the log holds already, but whose record is damaged.
    Repair {
        id: EntryId,
        serial: u64,
        command: Bytes,
        body: Bytes,
    },
    Vote(Bytes),
    /// Remove the entries after `last`, or all if it is `None`.
    Truncate {
        last: Option<EntryId>,
    },
    /// Remove the entries up to and including `upto`.
    Purge {
        upto: EntryId,
    },
    /// Call this when everything that was queued before is durable.
    Done(Done),
}

impl Job {
    /// Used only by a deliberate bug that the tests must find. That bug skips the sync of a batch with only such jobs.
    pub(crate) fn is_vote_or_callback(&self) -> bool {
        matches!(self, Job::Vote(_) | Job::Done(_))
    }
}

/// The jobs that the writer takes at once.
pub struct Batch {
    pub jobs: Vec<Job>,
    /// The committed point when the batch was taken. It may name an entry that is still queued. Such an entry is among
    /// `jobs`, because a batch takes the whole queue.
    pub committed: Option<EntryId>,
}

/// The next task of the writer. `Mark` and `Close` carry the committed point.
pub enum Work {
    Batch(Batch),
    /// Nothing is queued: record how far the log is durable and committed.
    Mark(Option<EntryId>),
    /// The log was dropped and nothing is queued: write a last mark if one is needed, and end.
    Close(Option<EntryId>),
}

/// Called with the result when a change is durable or has failed.
pub type Done = Box<dyn FnOnce(Result<(), Arc<StorageError>>) + Send>;
/// Called with the first fatal error of the writer.
pub type OnFailure = Box<dyn FnOnce(Arc<StorageError>) + Send>;
