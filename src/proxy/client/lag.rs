//! Notices that the node in use stays behind the leader.
//!
//! A follower with a slow disk can lag by seconds, and delays each read and each grant of a lock by that time. So when a
//! read takes long, the client tests whether its node is up to date.
//!
//! Decision: the client leaves only if another node passes that test. A client behind a tunnel keeps waiting. So does a
//! client whose certificate is scoped to a directory: only the node in use knows that this client may use its deleted
//! open files (`server/scoped.rs`).

use super::{Client, Route};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_fs::Query;
use keelfs_protocol::links::{ConnectionKind, Destination};
use keelfs_protocol::{Freshness, GetRoster, RunQuery, wait_ms};
use std::future::pending;
use std::net::SocketAddr;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// A read that takes so long starts a test. A test that takes so long is extended to the other nodes.
const SLOW_TIME: Duration = Duration::from_millis(500);
const TEST_TIME: Duration = Duration::from_secs(1);
const TEST_INTERVAL: Duration = Duration::from_secs(3);
/// How long a client within a lagging node reads from another one.
const DETOUR_TIME: Duration = Duration::from_secs(10);

impl Client {
    /// Resolves when a read should no longer wait for this node.
    pub(super) async fn falls_behind(&self, target: &Route) {
        sleep(SLOW_TIME).await;
        if self.scope() != b"/" {
            return pending().await;
        }
        let mut substitute = self.inner.substitute.subscribe();
        loop {
            if !self.inner.is_testing_lag.swap(true, SeqCst) {
                // The test outlasts a read that waits just under its time.
                tokio::spawn(self.clone().leave_if_behind(target.clone()));
            }
            if timeout(TEST_INTERVAL, substitute.changed()).await.is_ok()
                && let Some((node, _)) = *substitute.borrow()
                && !matches!(target, Route::Remote(asked) if *asked == node)
            {
                return;
            }
        }
    }

    /// Where a client within a node reads, while that node lags.
    pub(super) fn detour(&self) -> Option<Route> {
        self.inner.local_node.as_ref()?;
        let (node, found) = (*self.inner.substitute.borrow())?;
        (found.elapsed() < DETOUR_TIME).then_some(Route::Remote(node))
    }

    pub(super) fn end_detour(&self) {
        if self.detour().is_some() {
            self.inner.substitute.send_replace(None);
        }
    }

    /// Return to the preferred node, if it is up to date.
    pub(super) async fn test_preferred_node(&self) {
        let Some(node) = self.inner.nodes.lock().to_test() else { return };
        let works = self.is_up_to_date(&Route::Remote(node), Instant::now() + TEST_TIME).await;
        self.inner.nodes.lock().tested(node, works);
    }

    async fn leave_if_behind(self, node: Route) {
        let until = Instant::now() + TEST_TIME;
        let fails = async { if self.is_up_to_date(&node, until).await { Err(()) } else { Ok(()) } };
        let other_passes = async {
            sleep(SLOW_TIME).await;
            self.first_up_to_date(until).await.ok_or(())
        };
        if let Ok(((), substitute)) = futures_util::future::try_join(fails, other_passes).await {
            if let Route::Remote(address) = node {
                self.inner.nodes.lock().replace(address, substitute);
            }
            self.inner.substitute.send_replace(Some((substitute, Instant::now())));
        }
        self.inner.is_testing_lag.store(false, SeqCst);
    }

    async fn first_up_to_date(&self, until: Instant) -> Option<SocketAddr> {
        let test = |node| async move { self.is_up_to_date(&Route::Remote(node), until).await.then_some(node) };
        let mut tests: FuturesUnordered<_> = self.candidates(until).await?.into_iter().map(test).collect();
        loop {
            if let Some(node) = tests.next().await? {
                return Some(node);
            }
        }
    }

    async fn candidates(&self, until: Instant) -> Option<Vec<SocketAddr>> {
        let Some(server) = self.inner.local_node.clone() else { return Some(self.inner.nodes.lock().all()) };
        let (roster, _) = self.try_at(&Route::Local(server), GetRoster {}, &Bytes::new(), until).await.ok()?;
        Some(self.addresses(&roster, until).await.into_values().collect())
    }

    /// Whether the node hears of a leader, and applies in time what that leader has.
    async fn is_up_to_date(&self, node: &Route, until: Instant) -> bool {
        let query = RunQuery { query: Query::Usage, freshness: Freshness::Linearizable, wait_ms: wait_ms(until) };
        let answer = match *node {
            Route::Local(_) => self.try_at(node, query, &Bytes::new(), until).await,
            Route::Remote(address) => {
                // On a slow link, the contents of files would delay the answer on any other connection.
                let to = Destination { address, node: None, lane: ConnectionKind::Renewal };
                self.inner.links.ask(to, query, Bytes::new(), until).await
            }
        };
        matches!(answer, Ok((Ok(_), _)))
    }
}
