//! Detects that the node in use lags behind the leader, and finds another node.
//!
//! A follower with a slow disk can lag by seconds, and delays each read and each grant of a lock by that time. So when
//! a read takes long, the client looks for a *substitute*:
//!
//! 1. It tests its node with a linearizable query. If the node answers in time, the client stays.
//! 2. If the answer is slow, the client meanwhile sends the same test to all nodes.
//! 3. If the test of step 1 fails, the first node that has passed in step 2 is the substitute.
//!
//! An ordinary client then uses the substitute for all requests. But a client inside the process of a node sends only
//! its reads to the substitute, and only for some time. That is called a *detour*.
//!
//! Without a substitute, the client keeps waiting for its node. For example, it may reach only that node, through a
//! tunnel.

use super::parts::Substitute;
use super::{ClusterClient, Route};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::future::{Either, select};
use futures_util::stream::{FuturesOrdered, FuturesUnordered};
use keelfs_fs::Query;
use keelfs_protocol::links::{ConnectionKind, Destination};
use keelfs_protocol::{Freshness, GetRoster, RunQuery, wait_ms};
use std::future::pending;
use std::net::SocketAddr;
use std::pin::pin;
use std::sync::atomic::Ordering::SeqCst;
use std::time::{Duration, Instant};
use tokio::time::{sleep, timeout};

/// A read that takes this long starts a test. A test that takes this long is extended to all nodes.
const SLOW_TIME: Duration = Duration::from_millis(500);
const TEST_TIME: Duration = Duration::from_secs(1);
/// How often the test is repeated while a read waits.
const TEST_INTERVAL: Duration = Duration::from_secs(3);
const DETOUR_TIME: Duration = Duration::from_secs(10);

impl ClusterClient {
    /// Resolves when a test has found another node as the substitute for `target`.
    pub(super) async fn falls_behind(&self, target: &Route) {
        sleep(SLOW_TIME).await;
        // At another node, a scoped client would lose its orphans (`server/scoped/orphans.rs`).
        let is_scoped_to_directory = self.scope() != b"/";
        if is_scoped_to_directory {
            return pending().await;
        }
        let mut substitutes = self.inner.substitute.subscribe();
        loop {
            // All slow reads share one test.
            let was_testing = self.inner.is_testing_lag.swap(true, SeqCst);
            if !was_testing {
                // The test is a task of its own, so that later reads benefit from it even if this read ends first.
                tokio::spawn(self.clone().leave_if_behind(target.clone()));
            }
            let has_changed = timeout(TEST_INTERVAL, substitutes.changed()).await.is_ok();
            // The value may also have changed to `None`, because a detour was ended.
            if has_changed && substitutes.borrow().is_some_and(|substitute| substitute.differs_from(target)) {
                return;
            }
        }
    }

    pub(super) fn detour(&self) -> Option<Route> {
        let has_local_node = self.inner.local_node.is_some();
        if !has_local_node {
            return None;
        }
        let Substitute { address, found } = (*self.inner.substitute.borrow())?;
        (found.elapsed() < DETOUR_TIME).then_some(Route::Remote(address))
    }

    pub(super) fn end_detour(&self) {
        if self.detour().is_some() {
            self.inner.substitute.send_replace(None);
        }
    }

    /// Return to the preferred node if it was left some time ago, and is up to date.
    pub(super) async fn test_preferred_node(&self) {
        let Some(node) = self.inner.nodes.lock().preferred_due_for_test() else { return };
        let works = self.is_up_to_date(&Route::Remote(node), Instant::now() + TEST_TIME).await;
        self.inner.nodes.lock().return_if_working(node, works);
    }

    /// The client has left a node that has `hung`. Go on to the next node that passes the test, if there is one. Each
    /// further node with bad links would cost a whole try.
    ///
    /// The order of the nodes decides, and not their speed. A link that loses large packets passes the test, so the two
    /// fastest nodes could replace each other forever.
    pub(super) async fn skip_lagging_nodes(&self, hung: &Route, deadline: Instant) {
        let Route::Remote(hung) = *hung else { return };
        let until = deadline.min(Instant::now() + TEST_TIME);
        let mut nodes = self.inner.nodes.lock().in_turn();
        nodes.retain(|node| *node != hung);
        let Some(&next) = nodes.first() else { return };

        let test = |node| async move { (node, self.is_up_to_date(&Route::Remote(node), until).await) };
        let mut tests: FuturesOrdered<_> = nodes.into_iter().map(test).collect();
        while let Some((node, has_passed)) = tests.next().await {
            if has_passed {
                return self.inner.nodes.lock().replace(next, node);
            }
        }
    }

    async fn leave_if_behind(self, node: Route) {
        let substitute = self.find_substitute(&node).await;
        if let Some(address) = substitute {
            if let Route::Remote(lagging) = node {
                self.inner.nodes.lock().replace(lagging, address);
            }
            self.inner.substitute.send_replace(Some(Substitute { address, found: Instant::now() }));
        }
        self.inner.is_testing_lag.store(false, SeqCst);
    }

    /// `None`: `node` has passed the test, or no node has.
    async fn find_substitute(&self, node: &Route) -> Option<SocketAddr> {
        let until = Instant::now() + TEST_TIME;
        let node_test = pin!(self.is_up_to_date(node, until));
        // The search begins late, so that no other node is asked if `node` passes quickly.
        let search = pin!(async {
            sleep(SLOW_TIME).await;
            self.first_up_to_date(until).await
        });

        let first = select(node_test, search).await;
        match first {
            Either::Left((is_node_up_to_date, search)) => {
                if is_node_up_to_date {
                    None
                } else {
                    search.await
                }
            }
            Either::Right((found, node_test)) => {
                let substitute = found?;
                if node_test.await { None } else { Some(substitute) }
            }
        }
    }

    /// A remote node in use is tested too. If its first test has failed only because of a brief fault, it can become its
    /// own substitute.
    async fn first_up_to_date(&self, until: Instant) -> Option<SocketAddr> {
        let test = |node| async move { (node, self.is_up_to_date(&Route::Remote(node), until).await) };
        let mut tests: FuturesUnordered<_> = self.candidates(until).await?.into_iter().map(test).collect();
        while let Some((node, has_passed)) = tests.next().await {
            if has_passed {
                return Some(node);
            }
        }
        None
    }

    async fn candidates(&self, until: Instant) -> Option<Vec<SocketAddr>> {
        let Some(server) = self.inner.local_node.clone() else { return Some(self.inner.nodes.lock().all()) };
        let (roster, _) = self.try_at(&Route::Local(server), GetRoster {}, &Bytes::new(), until).await.ok()?;
        // A node refuses a connection from itself, with a warning.
        let others = self.addresses(&roster, until).await.into_iter().filter(|(node, _)| Some(*node) != self.node());
        Some(others.map(|(_, address)| address).collect())
    }

    /// A node answers a linearizable query only if it is in contact with a leader, and has applied what that leader has
    /// committed.
    async fn is_up_to_date(&self, node: &Route, until: Instant) -> bool {
        let query = RunQuery { query: Query::Usage, freshness: Freshness::Linearizable, wait_ms: wait_ms(until) };
        let answer = match *node {
            Route::Local(_) => self.try_at(node, query, &Bytes::new(), until).await,
            Route::Remote(address) => {
                // This connection carries no contents of files, which could delay the answer.
                let to = Destination { address, node: None, lane: ConnectionKind::Renewal };
                self.inner.links.ask(to, query, Bytes::new(), until).await
            }
        };
        matches!(answer, Ok((Ok(_), _)))
    }
}

impl Substitute {
    fn differs_from(self, route: &Route) -> bool {
        match route {
            Route::Remote(address) => *address != self.address,
            Route::Local(_) => true,
        }
    }
}
