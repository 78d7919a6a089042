//! Detects that the node in use no longer responds.
//!
//! A machine that loses its power or its cable closes no connection, so a request to it would wait until its timeout.
//! So a task asks the node in use for the members every second. When the response is late, the task *probes* all nodes
//! with the same request. If only other nodes answer, the client moves to the first of them, and the requests in flight
//! to the silent node are sent again.
//!
//! Decision: a node counts as silent only if another node answers at the same time. So a client whose own link is slow
//! or cut keeps its requests in flight.

use super::parts::ClientParts;
use super::{ClusterClient, Route};
use bytes::Bytes;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_base::timing::{PROBE_TIME, ROSTER_INTERVAL, ROSTER_LATE_TIME};
use keelfs_protocol::GetRoster;
use keelfs_protocol::links::{ConnectionKind, Destination};
use std::future::pending;
use std::net::SocketAddr;
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tokio::sync::Notify;
use tokio::time::{sleep, timeout};

const MEMBERS_TIME: Duration = Duration::from_secs(5);
/// A large request may itself fill the link, and so make its node look silent. So before such a request is given up,
/// the node gets a second probe, with this much time.
const SECOND_PROBE_TIME: Duration = Duration::from_secs(2);

/// Updates the list of members, and keeps the client at a node that answers. `node_changed` starts the next round
/// early, because the new node may be silent too.
async fn watch(client: Weak<ClientParts>, node_changed: Arc<Notify>) {
    loop {
        let _ = timeout(ROSTER_INTERVAL, node_changed.notified()).await;
        let Some(inner) = client.upgrade() else { return };
        // `borrower_session` matters only for reads of files, and this task reads none.
        let client = ClusterClient { inner, borrower_session: Arc::default() };
        // The probing never ends by itself, and is cancelled when the request ends.
        tokio::select! {
            biased;
            () = client.learn_members(Instant::now() + MEMBERS_TIME) => {}
            _ = client.leave_silent_nodes() => {}
        }
        client.test_preferred_node().await;
    }
}

impl ClusterClient {
    pub(crate) fn follow_members(&self) {
        if self.inner.local_node.is_none() {
            tokio::spawn(watch(Arc::downgrade(&self.inner), self.inner.node_changed.clone()));
        }
    }

    /// Resolves when the task has found this node silent. Never resolves for the node of this process.
    pub(super) async fn falls_silent(&self, target: &Route, lane: ConnectionKind) {
        let Route::Remote(node) = *target else { return pending().await };
        let mut silent = self.inner.silent.subscribe();
        while silent.changed().await.is_ok() {
            if *silent.borrow() != Some(node) {
                continue;
            }
            if lane != ConnectionKind::Bulk {
                return;
            }
            let answers_second_probe = self.answers(node, SECOND_PROBE_TIME).await;
            if !answers_second_probe {
                return;
            }
        }
    }

    /// The first probe comes only after `ROSTER_LATE_TIME`, so a prompt response causes none.
    async fn leave_silent_nodes(&self) -> ! {
        loop {
            sleep(ROSTER_LATE_TIME).await;
            let Some(node) = self.address() else { continue };
            if let Some(substitute) = self.substitute_for(node).await {
                self.inner.nodes.lock().replace(node, substitute);
                self.inner.silent.send_replace(Some(node));
            }
        }
    }

    /// The first other node that answers a probe. `None`: `node` answers too, or no node does.
    async fn substitute_for(&self, node: SocketAddr) -> Option<SocketAddr> {
        let nodes = self.inner.nodes.lock().all();
        let probe = |address| async move { (address, self.answers(address, PROBE_TIME).await) };
        let mut probes: FuturesUnordered<_> = nodes.into_iter().map(probe).collect();
        let mut substitute = None;
        while let Some((address, has_answered)) = probes.next().await {
            if has_answered && address == node {
                return None;
            }
            if has_answered {
                substitute.get_or_insert(address);
            }
        }
        substitute
    }

    async fn answers(&self, address: SocketAddr, time: Duration) -> bool {
        // This connection carries no contents of files, which could delay the response.
        let to = Destination { address, node: None, lane: ConnectionKind::Renewal };
        self.inner.links.ask(to, GetRoster {}, Bytes::new(), Instant::now() + time).await.is_ok()
    }
}
