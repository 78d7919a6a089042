//! Keeps track of the writers. A program becomes a writer with its first queued change, and stays one until its last
//! change is durable.

use super::records::{Losses, QueuedWriter, QueuedWriters, WriterKey};
use crate::callers::process::Ticks;
use crate::fencing::loss_record::{Loss, Writers};
use futures_util::future::BoxFuture;
use keelfs_fs::Ino;
use keelfs_proxy::Programs;

impl Programs for Losses {
    fn note_queued(&self, thread: u32) {
        // `has_lost` has read the program before the change. The default program means "unidentified".
        let program = self.known_program(thread).map(|known| known.program).unwrap_or_default();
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

    fn note_durable_except(&self, pending_count: usize) {
        let mut queued = self.queued.lock();
        let writers_before = queued.writers.len();
        let last_durable = queued.changes.saturating_sub(pending_count);
        queued.writers.retain(|_, writer| writer.last_change > last_durable);
        if queued.writers.len() < writers_before {
            self.store_writers(&queued);
        }
    }

    /// `delegated` are all inodes whose attributes came from this mount's memory, and so may include lost changes.
    fn note_lost(&self, changed: &[Ino], delegated: &[Ino]) {
        // Without the lost changes, the cluster's attributes of these inodes may be older than the kernel's, and the
        // kernel must get them.
        for ino in delegated {
            self.inodes.with(*ino, |inode| inode.allow_older_attributes());
        }

        self.queued.lock().writers.clear();
        let mut record = self.record.lock();
        let writers = std::mem::take(&mut record.writers);
        record.add(Loss::new(Ticks::now(), writers, Some(changed.iter().copied().collect())));
        self.marker.write(&*record);
    }

    /// The next mount must still learn of losses.
    fn note_closed(&self) {
        if self.record.lock().losses.is_empty() {
            self.marker.remove();
        }
    }

    fn has_lost(&self, thread: u32) -> BoxFuture<'_, bool> {
        Box::pin(self.refuse_if(thread, Loss::may_have_hit))
    }
}

impl Losses {
    fn store_writers(&self, queued: &QueuedWriters) {
        let mut record = self.record.lock();
        record.writers = Writers::of(queued.writers.values().map(|writer| &*writer.program));
        self.marker.write(&*record);
    }
}
