//! Keeps track of the *writers*, the programs with changes in the queue of write-behind.
//!
//! A program becomes a writer with its first queued change, and stays one until its last change is durable. If the
//! queue is lost, the writers of that moment are recorded with the loss. The mount's marker gets each of these updates,
//! so that the next mount knows the writers if this one is killed.

use super::records::{Losses, QueuedWriter, QueuedWriters};
use crate::callers::process::Ticks;
use crate::fencing::loss_record::{Loss, Writers};
use futures_util::future::BoxFuture;
use keelfs_fs::Ino;
use keelfs_proxy::Programs;

/// The proxy reports here what happens to its queue, and asks before each change whether the caller has lost changes.
impl Programs for Losses {
    fn note_queued(&self, thread: u32) {
        // `has_lost` has read the program before the change. If it is not remembered, the writer is unidentified.
        let program = self.known_program(thread).map(|known| known.program).unwrap_or_default();
        // The first of a program's SIDs is the caller's own.
        let sid = program.sids().next();
        let mut queued = self.queued.lock();
        queued.changes += 1;
        let last_change = queued.changes;
        if let Some(writer) = queued.writers.get_mut(&sid) {
            writer.last_change = last_change;
        } else {
            queued.writers.insert(sid, QueuedWriter { program, last_change });
            self.store_writers(&queued);
        }
    }

    fn note_durable(&self) {
        self.note_durable_except(0);
    }

    /// All changes are durable except the `latest` ones. Programs without one of those changes are no longer writers.
    fn note_durable_except(&self, latest: usize) {
        let mut queued = self.queued.lock();
        let writers_before = queued.writers.len();
        let last_durable = queued.changes.saturating_sub(latest);
        queued.writers.retain(|_, writer| writer.last_change > last_durable);
        if queued.writers.len() < writers_before {
            self.store_writers(&queued);
        }
    }

    /// The queue was given up, with changes of the inodes `changed`. `borrowed` are all inodes that were delegated to
    /// this mount.
    fn note_lost(&self, changed: &[Ino], borrowed: &[Ino]) {
        // The mount normally never gives the kernel older attributes than before. But without the lost changes, the
        // cluster's attributes of these inodes may be older, and the kernel must get them.
        for ino in borrowed {
            self.inodes.with(*ino, |inode| inode.note_lost_changes());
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

    /// Whether the thread's program is a writer of any loss: the first rule of the [table](super).
    fn has_lost(&self, thread: u32) -> BoxFuture<'_, bool> {
        Box::pin(self.refuses(thread, Loss::may_have_hit))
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
