//! Queues the conditional writes of one client to one file, so that those which must fail cost no log entry.
//!
//! For example, 100 tasks have read version 41 of a counter, and each calls `compare_and_swap`. At most one can
//! succeed. The other 99 wait here for the first write, and then find with a query that the version has changed.
//!
//! The queue is only an optimization: the cluster still compares the version of each write that is sent.

use keelfs_fs::{Ino, Location, Name};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// After this time, a write is sent anyway. The write before it is probably stuck because the cluster does not answer.
const WAIT_TIME: Duration = Duration::from_millis(250);

type FileKey = (Ino, Name);

#[derive(Default)]
pub struct WriteQueues {
    by_file: Mutex<HashMap<FileKey, Queue>>,
}

#[derive(Default)]
struct Queue {
    /// The write whose turn it is holds this lock.
    lock: Arc<tokio::sync::Mutex<()>>,
    /// How many writes are running or waiting. The last one removes the queue.
    writes: usize,
}

/// The turn of one write. Dropping it lets the next write to the file begin.
pub struct Turn<'a> {
    queues: &'a WriteQueues,
    file: FileKey,
    /// `None`: the write has stopped waiting, and runs out of turn.
    guard: Option<OwnedMutexGuard<()>>,
    /// Whether this write has waited until an earlier write ended, which may have changed the file's version.
    pub has_followed: bool,
}

impl WriteQueues {
    pub async fn wait_for_turn(&self, at: &Location) -> Turn<'_> {
        let file = (at.parent, at.name.clone());
        let (lock, is_contended) = {
            let mut by_file = self.by_file.lock();
            let queue = by_file.entry(file.clone()).or_default();
            queue.writes += 1;
            (queue.lock.clone(), queue.writes > 1)
        };

        // Create the `Turn` before the wait, so that the write also leaves `Queue::writes` if the future is dropped.
        let mut turn = Turn { queues: self, file, guard: None, has_followed: false };
        turn.guard = tokio::time::timeout(WAIT_TIME, lock.lock_owned()).await.ok();
        turn.has_followed = is_contended && turn.guard.is_some();
        turn
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut by_file = self.queues.by_file.lock();
        match by_file.get_mut(&self.file) {
            Some(queue) if queue.writes > 1 => queue.writes -= 1,
            _ => {
                by_file.remove(&self.file);
            }
        }
    }
}
