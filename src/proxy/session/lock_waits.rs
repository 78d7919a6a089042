//! Tells those who wait for locks when to ask for the result.
//!
//! One request for each session follows the list of its waits at the nearest node. A waiter sleeps while it is listed,
//! so neither other waiters nor other changes cost it anything. The list may be stale, and proves no grant.

use crate::client::Client;
use keelfs_fs::{LockWait, SessionId};
use keelfs_protocol::{AwaitLocks, Failure};
use parking_lot::Mutex;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::watch;
use tokio::time::{sleep_until, timeout};

/// How long a node keeps a request. The next one goes to the node that the client uses by then.
const WAIT_MS: u32 = 2000;
const REQUEST_TIME: Duration = Duration::from_secs(5);
/// A node reserves memory for the longest list that a request allows. After a full list, the next request allows more.
const SPARE_WAITS: usize = 64;
/// A waiter that is not listed asks after these pauses. Its wait may have ended before the node saw it, or the node is of
/// an earlier release.
const PAUSE_MIN: Duration = Duration::from_millis(5);
const PAUSE_MAX: Duration = Duration::from_millis(200);

type List = watch::Sender<BTreeSet<LockWait>>;

#[derive(Clone, Default)]
pub struct LockWaits(Arc<Mutex<BTreeMap<SessionId, List>>>);

pub struct LockWaiter {
    wait: LockWait,
    list: watch::Receiver<BTreeSet<LockWait>>,
    pause: Duration,
}

impl LockWaits {
    pub fn waiter(&self, client: &Client, session: SessionId, wait: LockWait) -> LockWaiter {
        let begin = || {
            let list = List::default();
            tokio::spawn(self.clone().follow(client.clone(), session, list.clone()));
            list
        };
        LockWaiter { wait, list: self.0.lock().entry(session).or_insert_with(begin).subscribe(), pause: PAUSE_MIN }
    }

    async fn follow(self, client: Client, session: SessionId, list: List) {
        let mut seen = 0;
        while !self.end_if_unused(session, &list) {
            let count_max = u16::try_from(2 * list.borrow().len() + SPARE_WAITS).unwrap_or(u16::MAX);
            let request = |wait_ms: u32| AwaitLocks { session, seen, count_max, wait_ms: wait_ms.min(WAIT_MS) };
            let deadline = Instant::now() + REQUEST_TIME;
            match client.ask_tree(request, deadline).await.map(|answered| answered.response) {
                Ok((_, hash)) if hash == seen => {}
                Ok((waits, hash)) => {
                    seen = hash;
                    list.send_replace(waits.into_iter().collect());
                }
                // The waiters would get no answer either.
                Err(Failure::NoMajority) => sleep_until(deadline.into()).await,
                Err(_) => {
                    seen = 0;
                    list.send_replace(BTreeSet::new());
                    sleep_until(deadline.into()).await;
                }
            }
        }
    }

    fn end_if_unused(&self, session: SessionId, list: &List) -> bool {
        let mut lists = self.0.lock();
        list.is_closed() && lists.remove(&session).is_some()
    }
}

impl LockWaiter {
    /// Returns when the wait may have ended.
    pub async fn turn(&mut self) {
        let LockWaiter { wait, list, pause } = self;
        let _ = timeout(*pause, list.wait_for(|waits| waits.contains(wait))).await;
        *pause = PAUSE_MAX.min(*pause * 2);
        let _ = list.wait_for(|waits| !waits.contains(wait)).await;
    }
}
