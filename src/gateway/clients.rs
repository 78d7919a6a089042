//! The connected clients, and which one is disconnected if there are too many.
//!
//! Decision: at the limit of connections, a new client replaces the client that has been idle longest, if that one has
//! been idle for more than [`IDLE_CROWDED`]. Without this rule, a few programs that connect and send nothing could keep
//! out all others for the ten minutes that an idle connection may last. Cost: on a crowded node a client must be ready
//! to reconnect.

use keelfs_base::limits::CS733_IDLE_CROWDED_SECONDS;
use parking_lot::Mutex;
use std::collections::HashMap;
use std::sync::Arc;
use std::time::Duration;
use tokio::task::{Id, JoinError, JoinSet};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

pub const IDLE_CROWDED: Duration = Duration::from_secs(CS733_IDLE_CROWDED_SECONDS);
/// How long a new client waits for the idle connection that it replaces to end.
const END_TIME: Duration = Duration::from_millis(100);

/// Since when a connection has been waiting for bytes of its client; `None` while it works for the client.
#[derive(Clone, Default)]
pub struct IdleTimer {
    since: Arc<Mutex<Option<Instant>>>,
}

impl IdleTimer {
    pub fn start(&self) {
        *self.since.lock() = Some(Instant::now());
    }

    pub fn stop(&self) {
        *self.since.lock() = None;
    }

    fn long_idle_since(&self, now: Instant) -> Option<Instant> {
        self.since.lock().filter(|since| now.duration_since(*since) > IDLE_CROWDED)
    }
}

/// What the listener shares with the task of one connection.
struct Slot {
    idle: IdleTimer,
    stop: CancellationToken,
}

pub struct Clients {
    max: usize,
    tasks: JoinSet<()>,
    connected: HashMap<Id, Slot>,
}

impl Clients {
    pub fn at_most(max: usize) -> Clients {
        Clients { max, tasks: JoinSet::new(), connected: HashMap::new() }
    }

    /// Run `connection` as a task. It must keep its timer up to date, and end when its token is cancelled.
    pub fn add<F>(&mut self, stop: &CancellationToken, connection: impl FnOnce(IdleTimer, CancellationToken) -> F)
    where
        F: Future<Output = ()> + Send + 'static,
    {
        let slot = Slot { idle: IdleTimer::default(), stop: stop.child_token() };
        let task = self.tasks.spawn(connection(slot.idle.clone(), slot.stop.clone()));
        self.connected.insert(task.id(), slot);
    }

    /// Try to make space for one more client, and return whether there is space now.
    pub(crate) async fn admit_one(&mut self) -> bool {
        // Connections that have ended still count until their tasks are joined.
        while let Some(ended) = self.tasks.try_join_next_with_id() {
            self.remove(ended);
        }
        if self.tasks.len() < self.max {
            return true;
        }

        // If another connection happens to end first, that makes space just as well.
        let Some(slot) = self.longest_idle(Instant::now()) else { return false };
        slot.stop.cancel();
        let Ok(Some(ended)) = timeout(END_TIME, self.tasks.join_next_with_id()).await else { return false };
        self.remove(ended);
        true
    }

    fn longest_idle(&self, now: Instant) -> Option<&Slot> {
        let idle = self.connected.values().filter_map(|slot| Some((slot.idle.long_idle_since(now)?, slot)));
        idle.min_by_key(|(since, _)| *since).map(|(_, slot)| slot)
    }

    fn remove(&mut self, ended: Result<(Id, ()), JoinError>) {
        let id = ended.map_or_else(|panicked| panicked.id(), |(id, ())| id);
        self.connected.remove(&id);
    }

    /// Wait until all connections have ended; abort those that are left after this time.
    pub async fn end(mut self, time: Duration) {
        let ended = timeout(time, async { while self.tasks.join_next().await.is_some() {} }).await;
        if ended.is_err() {
            self.tasks.shutdown().await;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[tokio::test(start_paused = true)]
    async fn the_longest_idle_client_is_disconnected_but_none_that_is_served_or_was_active_recently() {
        let (mut clients, stop) = (Clients::at_most(10), CancellationToken::new());
        let mut added = Vec::new();
        for _ in 0..10 {
            assert!(clients.admit_one().await);
            clients.add(&stop, |idle, stop| {
                added.push(Slot { idle, stop: stop.clone() });
                async move { stop.cancelled().await }
            });
        }
        let disconnected =
            || added.iter().enumerate().filter(|(_, slot)| slot.stop.is_cancelled()).map(|(number, _)| number);
        assert!(!clients.admit_one().await, "all of them are being served");
        added[7].idle.start();
        tokio::time::advance(Duration::from_secs(1)).await;
        added[3].idle.start();
        assert!(!clients.admit_one().await, "none has been idle for long");
        tokio::time::advance(IDLE_CROWDED).await;
        assert!(clients.admit_one().await);
        assert_eq!(disconnected().collect::<Vec<_>>(), [7]);
        clients.add(&stop, |_, stop| async move { stop.cancelled().await });
        added[3].idle.stop();
        tokio::time::advance(IDLE_CROWDED).await;
        assert!(!clients.admit_one().await, "the other one is being served again");
        stop.cancel();
        clients.end(IDLE_CROWDED).await;
    }
}
