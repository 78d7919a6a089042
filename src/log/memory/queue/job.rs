//! What the writer is asked to do: the jobs in its queue, and the callbacks by which it reports their results.

use bytes::Bytes;
use std::sync::Arc;

use crate::entry::EntryId;
use crate::error::StorageError;

pub enum Job {
    Entry {
        id: EntryId,
        serial: u64,
        command: Bytes,
        body: Bytes,
    },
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
    /// Used only by a deliberate bug.
    pub(crate) fn is_vote_or_callback(&self) -> bool {
        matches!(self, Job::Vote(_) | Job::Done(_))
    }
}

pub struct Batch {
    pub jobs: Vec<Job>,
    /// The committed point when the batch was taken. It may name an entry that is still queued. Such an entry is among
    /// `jobs`, because a batch takes the whole queue.
    pub committed: Option<EntryId>,
}

/// The next task of the writer. `Mark` and `Close` carry the committed point.
pub enum Work {
    Batch(Batch),
    Mark(Option<EntryId>),
    /// The log was dropped and nothing is queued.
    Close(Option<EntryId>),
}

/// Called with the result when a change is durable or has failed.
pub type Done = Box<dyn FnOnce(Result<(), Arc<StorageError>>) + Send>;
/// Called with the first fatal error of the writer.
pub type OnFailure = Box<dyn FnOnce(Arc<StorageError>) + Send>;
