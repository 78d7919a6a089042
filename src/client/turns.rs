//! The conditional writes of one client to one file take turns.
//!
//! Of many that expect the same version, at most one succeeds. The others wait for it, and then learn from a query that
//! they have lost, which needs no log entry. No command is sent for them, so exactly-once execution is not concerned.

use crate::fs::{Ino, Location, Name};
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::sync::OwnedMutexGuard;

/// After this time, a write goes on without its turn: the one before it waits for the cluster.
const WAIT_TIME: Duration = Duration::from_millis(250);

type Queue = Arc<tokio::sync::Mutex<()>>;

#[derive(Default)]
pub struct Turns(Mutex<HashMap<(Ino, Name), (Queue, usize)>>);

/// A place in the queue of a file.
pub struct Turn<'a> {
    turns: &'a Turns,
    file: (Ino, Name),
    guard: Option<OwnedMutexGuard<()>>,
    /// Another write came first, and has ended.
    pub has_followed: bool,
}

impl Turns {
    pub async fn take(&self, at: &Location) -> Turn<'_> {
        let file = (at.parent, at.name.clone());
        let (queue, is_contended) = {
            let mut queues = self.0.lock();
            let (queue, users) = queues.entry(file.clone()).or_default();
            *users += 1;
            (queue.clone(), *users > 1)
        };
        let mut turn = Turn { turns: self, file, guard: None, has_followed: false };
        turn.guard = tokio::time::timeout(WAIT_TIME, queue.lock_owned()).await.ok();
        turn.has_followed = is_contended && turn.guard.is_some();
        turn
    }
}

impl Drop for Turn<'_> {
    fn drop(&mut self) {
        let mut queues = self.turns.0.lock();
        match queues.get_mut(&self.file) {
            Some((_, users @ 2..)) => *users -= 1,
            _ => drop(queues.remove(&self.file)),
        }
    }
}
