//! Wakes the callers that wait for locks, when it is time to ask whether they have got them.
//!
//! Polling would cost a query for each waiter after each change. So one task for each session follows the list of that
//! session's waiting requests at the nearest node (`AwaitLocks`). A waiter sleeps while its request is in that list.
//!
//! The list may be stale, and a request also leaves it for other reasons than a grant. So a waiter that wakes up must
//! still ask the cluster.

use crate::client::ClusterClient;
use keelfs_fs::{LockWait, SessionId};
use keelfs_protocol::{AwaitLocks, Failure};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};

/// The longest wait at the node. The limit lets the task follow a client that has moved to another node.
const WAIT_MS: u32 = 2000;
/// How long one `AwaitLocks` may take, with its retries.
const REQUEST_TIME: Duration = Duration::from_secs(5);
/// The node reserves memory for the longest list that an `AwaitLocks` accepts. So that limit is only twice the length
/// of the last list, plus this number. If the node cuts a list short, the next request has a higher limit.
const SPARE_WAITS: usize = 64;
/// A lock request may never appear in the list: it may have left the queue before the node sent a list, or the node may
/// run an earlier release. So a waiter whose request is not listed wakes up after a pause, which doubles.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

type WaitList = watch::Sender<BTreeSet<LockWait>>;

/// One list for each session with waiters.
#[derive(Clone, Default)]
pub struct LockWaits {
    lists: Arc<Mutex<BTreeMap<SessionId, WaitList>>>,
}

/// The caller of one waiting lock request.
pub struct LockWaiter {
    wait: LockWait,
    list: watch::Receiver<BTreeSet<LockWait>>,
    /// How long the next [`LockWaiter::turn`] waits for the request to appear in the list.
    pause: Duration,
}

impl LockWaits {
    pub fn waiter(&self, client: &ClusterClient, session: SessionId, wait: LockWait) -> LockWaiter {
        let mut lists = self.lists.lock();
        let list = lists.entry(session).or_insert_with(|| self.start_following(client, session));
        LockWaiter { wait, list: list.subscribe(), pause: PAUSE_MIN }
    }

    fn start_following(&self, client: &ClusterClient, session: SessionId) -> WaitList {
        let list = WaitList::default();
        tokio::spawn(self.clone().follow(client.clone(), session, list.clone()));
        list
    }

    /// Keep the list up to date, as long as it has waiters.
    async fn follow(self, client: ClusterClient, session: SessionId, list: WaitList) {
        // 0 while no list from a node is published.
        let mut known_hash = 0;
        loop {
            let has_ended = self.end_if_unused(session, &list);
            if has_ended {
                return;
            }

            let count_max = u16::try_from(2 * list.borrow().len() + SPARE_WAITS).unwrap_or(u16::MAX);
            let request =
                |wait_ms: u32| AwaitLocks { session, seen: known_hash, count_max, wait_ms: wait_ms.min(WAIT_MS) };
            let deadline = Instant::now() + REQUEST_TIME;
            match client.ask_tree(request, deadline).await.map(|answered| answered.response) {
                Ok((_, hash)) if hash == known_hash => {}
                Ok((waits, hash)) => {
                    known_hash = hash;
                    list.send_replace(waits.into_iter().collect());
                }
                // The waiters keep sleeping, because their own queries would get no answer either. The failure may have
                // come at once, so pause before the next try.
                Err(Failure::NoMajority) => sleep_until(deadline.into()).await,
                // With an empty list, each waiter wakes up after its pause, and asks the cluster itself.
                Err(_) => {
                    known_hash = 0;
                    list.send_replace(BTreeSet::new());
                    sleep_until(deadline.into()).await;
                }
            }
        }
    }

    /// Returns whether the list was removed.
    fn end_if_unused(&self, session: SessionId, list: &WaitList) -> bool {
        let mut lists = self.lists.lock();
        // New waiters subscribe under the lock of `lists`, so none can appear between this test and the removal.
        let has_waiters = !list.is_closed();
        if has_waiters {
            return false;
        }
        lists.remove(&session).is_some()
    }
}

impl LockWaiter {
    /// Sleep until the wait may have ended.
    pub async fn turn(&mut self) {
        let LockWaiter { wait, list, pause } = self;
        let _ = timeout(*pause, list.wait_for(|waits| waits.contains(wait))).await;
        *pause = PAUSE_MAX.min(*pause * 2);
        let _ = list.wait_for(|waits| !waits.contains(wait)).await;
    }
}
