//! How this process asks the members for admission: it *introduces* itself to each of them.
//!
//! In the handshake of a connection, each end checks the other. So any response, and also a member's own introduction,
//! means that the member has admitted this process.
//!
//! The members may have changed while this node was down. So both sides of an introduction send the membership that
//! they know, and this process introduces itself to the members of the newest one.

use super::AdmissionControl;
use crate::base::payload::MembersAt;
use crate::base::types::StoredMembership;
use crate::members::voters::Voters;
use crate::peers::Peers;
use crate::peers::messages::INTRODUCE;
use futures_util::StreamExt;
use futures_util::stream::FuturesUnordered;
use keelfs_base::codec::CodecError;
use keelfs_net::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// How often a process introduces itself to the members that have not admitted it yet.
const ASK_EVERY: Duration = Duration::from_millis(200);
/// How often an admitted process introduces itself to one of the members. A node that was removed while it was down
/// learns of its removal from the rejection of such a call, because no member connects to it any more.
const CALL_EVERY: Duration = Duration::from_secs(1);
const ASK_TIME: Duration = Duration::from_secs(1);

pub enum AdmissionOutcome {
    Admitted,
    Rejected,
}

impl AdmissionControl {
    /// Introduce this process to all members until enough have admitted it, or one has rejected it.
    ///
    /// Introductions that are still in progress are dropped on return. If they were kept without being polled, each
    /// would keep its place in the queue of its connection, and block all later requests.
    pub async fn ask_for_admission(&self, peers: &Peers, own: NodeId) -> AdmissionOutcome {
        let begun = Instant::now();
        let mut calls = FuturesUnordered::new();
        // The nodes to which a call is in progress. This node is listed too, so that it never calls itself.
        let mut called = BTreeSet::from([own]);
        self.admitted_by.lock().insert(own);
        while !self.rejected.initialized() {
            if self.may_vote(peers, own, begun.elapsed()) {
                let _ = self.admitted.set(());
                return AdmissionOutcome::Admitted;
            }
            let admitted_by = self.admitted_by.lock().clone();
            for (node, address) in self.nodes(peers) {
                if admitted_by.contains(&node) || called.contains(&node) {
                    continue;
                }
                called.insert(node);
                calls.push(async move {
                    self.introduce(peers, node, address).await;
                    // The pause is part of the call, so that a node that is down is not called again at once.
                    tokio::time::sleep(ASK_EVERY).await;
                    node
                });
            }
            // Another node may have introduced itself meanwhile, so also check again after a pause.
            tokio::select! {
                Some(node) = calls.next() => {
                    called.remove(&node);
                }
                () = tokio::time::sleep(ASK_EVERY) => {}
            }
        }
        AdmissionOutcome::Rejected
    }

    /// After the admission, keep introducing this process to one member after the other ([`CALL_EVERY`]).
    pub async fn keep_introducing(&self, peers: &Peers, own: NodeId) -> ! {
        let mut last_called = own;
        loop {
            tokio::time::sleep(CALL_EVERY).await;
            let nodes = self.nodes(peers);
            let mut round_robin = nodes.range(last_called + 1..).chain(&nodes);
            let next = round_robin.find(|(node, _)| **node != own);
            let Some((&node, &address)) = next else { continue };
            last_called = node;
            self.introduce(peers, node, address).await;
        }
    }

    async fn introduce(&self, peers: &Peers, node: NodeId, address: SocketAddr) {
        match peers.ask((node, address), INTRODUCE, &self.introduction(), ASK_TIME).await {
            Ok((introduction, _)) => {
                if let Err(e) = self.record_introduction(node, introduction) {
                    tracing::warn!("cannot decode the membership of node {node}: {e}");
                }
            }
            Err(e) => tracing::debug!("not admitted by node {node}: {e}"),
        }
    }

    /// What this node sends in an introduction, and in the response to one.
    pub fn introduction(&self) -> MembersAt {
        MembersAt::from(&*self.metrics.membership())
    }

    /// Record another node's introduction, or its response to ours.
    pub fn record_introduction(&self, from: NodeId, introduction: MembersAt) -> Result<(), CodecError> {
        self.admitted_by.lock().insert(from);
        let membership: StoredMembership = introduction.try_into()?;
        let mut newest = self.received.lock();
        if membership.log_id() > newest.log_id() {
            *newest = Arc::new(membership);
        }
        Ok(())
    }

    pub fn newest_membership(&self) -> Arc<StoredMembership> {
        let own = self.metrics.membership();
        let received = self.received.lock();
        if received.log_id() > own.log_id() { received.clone() } else { own }
    }

    pub(crate) fn nodes(&self, peers: &Peers) -> BTreeMap<NodeId, SocketAddr> {
        let newest = self.newest_membership();
        if Voters::of(&newest).is_empty() { peers.configured_addresses() } else { peers.addresses_of(&newest) }
    }
}
