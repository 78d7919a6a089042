//! Keeps track of the *writers*, the programs with changes in the queue of write-behind.
//!
//! With write-behind, a change returns while it is still in the mount's queue. If the session ends before the cluster
//! has the change, that is a *loss*, and the [program must get errors](super) from then on. A *program* is a whole
//! login, service or container. It is identified by the *SIDs* of its processes, the ids that setsid(2) assigns.
//!
//! A program becomes a writer with its first queued change, and stays one until its last change is durable. The writers
//! are kept in three places:
//!
//! * `queued` has each writer with the number of its last change. The changes are numbered in the order of the queue.
//! * The *record* has the present writers, and each loss with the writers of that moment.
//! * The *marker* is a local file with a copy of the record. The next mount reads it, in case this one was killed.

use super::records::{Losses, QueuedWriter, QueuedWriters, WriterKey};
use crate::callers::process::Ticks;
use crate::fencing::loss_record::{Loss, Writers};
use futures_util::future::BoxFuture;
use keelfs_fs::Ino;
use keelfs_proxy::Programs;

/// The *proxy*, the mount's client of the cluster, reports here what happens to its queue, and asks before each change
/// whether the caller has lost changes.
impl Programs for Losses {
    fn note_queued(&self, thread: u32) {
        // Before the change, `has_lost` below has read the thread's program from `/proc`. If the result is not in
        // memory, the writer gets the default program, which means "unidentified".
        let program = self.known_program(thread).map(|known| known.program).unwrap_or_default();
        // A program has several SIDs if it has started helpers, as through `sudo`. The first SID is the caller's own.
        let key = program.sids().next().map_or(WriterKey::Unidentified, WriterKey::Sid);
        let mut queued = self.queued.lock();
        queued.changes += 1;
        let last_change = queued.changes;
        if let Some(writer) = queued.writers.get_mut(&key) {
            writer.last_change = last_change;
        } else {
            queued.writers.insert(key, QueuedWriter { program, last_change });
            self.store_writers(&queued);
        }
    }

    fn note_durable(&self) {
        self.note_durable_except(0);
    }

    /// All changes are durable except the last `pending_count`. Programs with none of those are no longer writers.
    fn note_durable_except(&self, pending_count: usize) {
        let mut queued = self.queued.lock();
        let writers_before = queued.writers.len();
        let last_durable = queued.changes.saturating_sub(pending_count);
        queued.writers.retain(|_, writer| writer.last_change > last_durable);
        if queued.writers.len() < writers_before {
            self.store_writers(&queued);
        }
    }

    /// The queue was given up, with changes of the inodes `changed`. `delegated` are all inodes whose attributes came
    /// from this mount's memory until now, and so may include lost changes.
    fn note_lost(&self, changed: &[Ino], delegated: &[Ino]) {
        // The mount normally never gives the kernel older attributes than before. But without the lost changes, the
        // cluster's attributes of these inodes may be older, and the kernel must get them.
        for ino in delegated {
            self.inodes.with(*ino, |inode| inode.allow_older_attributes());
        }

        self.queued.lock().writers.clear();
        let mut record = self.record.lock();
        let writers = std::mem::take(&mut record.writers);
        record.add(Loss::new(Ticks::now(), writers, Some(changed.iter().copied().collect())));
        self.marker.write(&*record);
    }

    /// The mount ends with an empty queue. Its marker stays only if it has losses, which the next mount must know.
    fn note_closed(&self) {
        if self.record.lock().losses.is_empty() {
            self.marker.remove();
        }
    }

    /// Whether the thread's program may have had changes in a queue that was lost. All its changes and syncs then fail.
    fn has_lost(&self, thread: u32) -> BoxFuture<'_, bool> {
        Box::pin(self.refuse_if(thread, Loss::may_have_hit))
    }
}

impl Losses {
    /// Copy the present writers to the record, and the record to the marker.
    fn store_writers(&self, queued: &QueuedWriters) {
        let mut record = self.record.lock();
        record.writers = Writers::of(queued.writers.values().map(|writer| &*writer.program));
        self.marker.write(&*record);
    }
}
