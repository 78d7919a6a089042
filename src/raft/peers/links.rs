//! Connections to the other nodes, which are opened when first needed and then kept. Each peer has one [`Link`] for
//! each [`Purpose`], so that a heartbeat, for example, does not wait behind a Raft snapshot.
//!
//! The address of a node comes from the membership. Before the first membership is known, it comes from the
//! configuration.

use super::messages;
use crate::base::blocking::io_error;
use crate::base::types::{SharedMetrics, StoredMembership};
use bytes::Bytes;
use keelfs_net::{AdmissionCheck, Identity, Link, NodeAddress, NodeId, Purpose, Resolver};
use parking_lot::Mutex;
use serde::{Serialize, de::DeserializeOwned};
use std::collections::BTreeMap;
use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

pub struct Peers {
    own: Identity,
    pub configured: BTreeMap<NodeId, NodeAddress>,
    resolver: Resolver,
    links: Mutex<BTreeMap<(NodeId, Purpose), Link>>,
    admission: Arc<dyn AdmissionCheck>,
    metrics: SharedMetrics,
    /// When the last message of a leader arrived. This only tells monitoring and clients whether a leader is within
    /// reach.
    leader_heard: Mutex<Option<Instant>>,
}

impl Peers {
    pub fn new<A: Into<NodeAddress>>(
        own: Identity,
        configured: BTreeMap<NodeId, A>,
        admission: Arc<dyn AdmissionCheck>,
        metrics: SharedMetrics,
    ) -> Peers {
        Peers {
            own,
            configured: configured.into_iter().map(|(node, address)| (node, address.into())).collect(),
            resolver: Resolver::default(),
            links: Mutex::default(),
            admission,
            metrics,
            leader_heard: Mutex::default(),
        }
    }

    /// The members whose addresses are known, learners included. Empty: the membership is not known yet.
    pub fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.addresses_of(&self.metrics.membership())
    }

    pub fn address_of(&self, node: NodeId) -> Option<SocketAddr> {
        self.address(node, &self.metrics.membership().get_node(&node)?.address)
    }

    pub fn addresses_of(&self, membership: &StoredMembership) -> BTreeMap<NodeId, SocketAddr> {
        let members = membership.nodes();
        members.filter_map(|(node, member)| Some((*node, self.address(*node, &member.address)?))).collect()
    }

    /// Resolve the address that the membership gives for `node`, or the configured one if that text cannot be parsed.
    /// `None`: there is no address, or its name has not been resolved yet.
    pub fn address(&self, node: NodeId, in_membership: &str) -> Option<SocketAddr> {
        let parsed = in_membership.parse().ok();
        let address = parsed.as_ref().or_else(|| self.configured.get(&node))?;
        self.resolver.address(address)
    }

    pub fn configured_addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        let configured = self.configured.iter();
        configured.filter_map(|(node, address)| Some((*node, self.resolver.address(address)?))).collect()
    }

    /// All other members, or, before the membership is known, all other configured nodes.
    pub fn others(&self) -> Vec<(NodeId, SocketAddr)> {
        let mut known = self.addresses();
        if known.is_empty() {
            known = self.configured_addresses();
        }
        known.into_iter().filter(|(node, _)| Some(*node) != self.own.node).collect()
    }

    /// The link is replaced if the node's address has changed.
    pub fn link(&self, node: NodeId, address: SocketAddr, purpose: Purpose) -> Link {
        let mut links = self.links.lock();
        match links.get(&(node, purpose)) {
            Some(link) if link.address() == address => link.clone(),
            _ => {
                let link = Link::to_peer(self.own.clone(), address, node, purpose, self.admission.clone());
                links.insert((node, purpose), link.clone());
                link
            }
        }
    }

    /// Replace the connections for this purpose with new ones, when they are next used.
    pub fn forget_links(&self, purpose: Purpose) {
        self.links.lock().retain(|(_, of_link), _| *of_link != purpose);
    }

    /// Drop the entries that wait to be sent. openraft sends them again.
    pub fn drop_unsent_entries(&self) {
        let links = self.links.lock();
        links.iter().filter(|((_, purpose), _)| *purpose == Purpose::Append).for_each(|(_, link)| link.abort());
    }

    /// Returns the response's header and body.
    pub async fn ask<Q: Serialize, A: DeserializeOwned>(
        &self,
        (node, address): (NodeId, SocketAddr),
        kind: u8,
        request: &Q,
        time: Duration,
    ) -> io::Result<(A, Bytes)> {
        // These requests are small, and must not wait behind large messages.
        let is_urgent = matches!(kind, messages::INTRODUCE | messages::LEASE | messages::COVERED | messages::HORIZON);
        let purpose = if is_urgent { Purpose::Control } else { Purpose::Snapshot };
        call(&self.link(node, address, purpose), kind, request, Bytes::new(), time).await
    }

    /// The sender may be a former leader.
    pub fn record_leader_message(&self) {
        *self.leader_heard.lock() = Some(Instant::now());
    }

    pub fn hears_leader(&self, within: Duration) -> bool {
        self.leader_heard.lock().is_some_and(|at| at.elapsed() <= within)
    }
}

pub async fn call<Q: Serialize, A: DeserializeOwned>(
    link: &Link,
    kind: u8,
    request: &Q,
    body: Bytes,
    time: Duration,
) -> io::Result<(A, Bytes)> {
    let message = messages::message(kind, request, body).map_err(io_error)?;
    let response = link.call(message, Instant::now() + time).await.map_err(io_error)?;
    Ok((messages::header(&response).map_err(io_error)?, response.body))
}
