//! The conditional writes of one client to one file wait in a queue.
//!
//! Of many that expect the same version, at most one succeeds. The others wait for it, and then learn from a query that
//! they have lost, which needs no log entry. No command is sent for them, so exactly-once execution is not concerned.

use crate::fs::{Ino, Location, Name};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// After this time, a write leaves the queue: the one before it waits for the cluster.
const WAIT_TIME: Duration = Duration::from_millis(250);

type Queue = Arc<tokio::sync::Mutex<()>>;

#[derive(Default)]
pub struct WriteQueues(Mutex<HashMap<(Ino, Name), (Queue, usize)>>);

/// A place in the queue of a file.
pub struct Turn<'a> {
    queues: &'a WriteQueues,
    file: (Ino, Name),
    guard: Option<OwnedMutexGuard<()>>,
    /// Another write came first, and has ended.
    pub has_followed: bool,
}

impl WriteQueues {
    pub async fn take(&self, at: &Location) -> Turn<'_> {
        let file = (at.parent, at.name.clone());
        let (queue, is_contended) = {
            let mut queues = self.0.lock();
            let (queue, users) = queues.entry(file.clone()).or_default();
            *users += 1;
            (queue.clone(), *users > 1)
        };
        let mut place = Turn { queues: self, file, guard: None, has_followed: false };
        place.guard = tokio::time::timeout(WAIT_TIME, queue.lock_owned()).await.ok();
        place.has_followed = is_contended && place.guard.is_some();
        place
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.queues.0.lock();
        match queues.get_mut(&self.file) {
            Some((_, users @ 2..)) => *users -= 1,
            _ => drop(queues.remove(&self.file)),
        }
    }
}
