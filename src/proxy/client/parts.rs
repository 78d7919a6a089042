//! The [`ClusterClient`]: how it is made, and what it knows about itself and the nodes.

use super::nodes::Nodes;
use keelfs_fs as fs;
use keelfs_net::{Identity, Keys, NodeId, Resolver, Start, all_addresses};
use keelfs_protocol::links::Links;
use keelfs_protocol::*;
use parking_lot::Mutex;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};
use std::time::Instant;
use tokio::sync::{Notify, watch};

/// A client of one cluster. Cloning shares the connections.
#[derive(Clone)]
pub struct ClusterClient {
    pub(super) inner: Arc<ClientParts>,
    /// The session in which this client has last asked for a delegation; 0: none. This client's reads name the session,
    /// so that they do not recall its own delegation.
    pub(crate) borrower_session: Arc<AtomicU64>,
}

pub(super) struct ClientParts {
    /// The node of this process. `None`: the client uses `nodes`.
    pub(super) local_node: Option<Arc<dyn LocalNode>>,
    pub(super) nodes: Mutex<Nodes>,
    pub(super) links: Links,
    pub(super) resolver: Resolver,
    /// Notified when a call has left its node, so that `liveness` checks the next node at once.
    pub(super) node_changed: Arc<Notify>,
    /// The node that was last found [silent](super::liveness).
    pub(super) silent: watch::Sender<Option<SocketAddr>>,
    pub(super) is_testing_lag: AtomicBool,
    pub(super) substitute: watch::Sender<Option<Substitute>>,
}

/// A node that has passed a test for [lag](super::lag) while the node in use has failed it.
#[derive(Clone, Copy)]
pub(super) struct Substitute {
    pub(super) address: SocketAddr,
    pub(super) found: Instant,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("no address of a node was given: name at least one, as HOST:PORT")]
pub struct NoAddress;

impl ClusterClient {
    /// A client of nodes without certificates. It does not connect yet. `cluster` is the id that the nodes must have;
    /// nil: any.
    pub fn new(addresses: Vec<SocketAddr>, cluster: uuid::Uuid) -> Result<ClusterClient, NoAddress> {
        ClusterClient::with_keys(addresses, cluster, None)
    }

    /// As [`ClusterClient::new`], with an optional certificate. If there is one, the nodes must have certificates of
    /// the same cluster.
    pub fn with_keys(
        addresses: Vec<SocketAddr>,
        cluster: uuid::Uuid,
        keys: Option<Keys>,
    ) -> Result<ClusterClient, NoAddress> {
        if addresses.is_empty() {
            return Err(NoAddress);
        }
        Ok(ClusterClient::from_parts(Identity { cluster, node: None, start: Start::default(), keys }, addresses, None))
    }

    /// A client of only this cluster at these addresses. It takes over this client's connections to that cluster.
    pub fn narrowed_to(&self, addresses: Vec<SocketAddr>, cluster: uuid::Uuid) -> Result<ClusterClient, NoAddress> {
        let client = ClusterClient::with_keys(addresses, cluster, self.inner.links.own.keys.clone())?;
        client.inner.links.take_over(&self.inner.links);
        Ok(client)
    }

    /// A client of the node in this process.
    pub fn within(server: impl LocalNode) -> ClusterClient {
        ClusterClient::from_parts(server.identity().clone(), Vec::new(), Some(Arc::new(server)))
    }

    fn from_parts(own: Identity, addresses: Vec<SocketAddr>, local_node: Option<Arc<dyn LocalNode>>) -> ClusterClient {
        let inner = ClientParts {
            local_node,
            nodes: Mutex::new(Nodes::new(addresses)),
            links: Links::new(own),
            resolver: Resolver::default(),
            node_changed: Arc::default(),
            silent: watch::Sender::default(),
            is_testing_lag: AtomicBool::default(),
            substitute: watch::Sender::default(),
        };
        ClusterClient { inner: Arc::new(inner), borrower_session: Arc::default() }
    }

    /// A client with the same connections, for another session.
    pub(crate) fn for_session(&self) -> ClusterClient {
        ClusterClient { inner: self.inner.clone(), borrower_session: Arc::default() }
    }

    /// The id that the nodes must have; nil: any.
    pub fn cluster(&self) -> uuid::Uuid {
        self.inner.links.own.cluster
    }

    pub(crate) fn borrower_session(&self) -> fs::SessionId {
        fs::SessionId(self.borrower_session.load(SeqCst))
    }

    pub(super) fn as_borrower(&self, request: impl Call) -> Request {
        request.into().with_borrower(self.borrower_session())
    }

    /// Whether the certificate of this client is scoped to a directory, or to reading.
    pub fn is_scoped(&self) -> bool {
        self.inner.links.own.keys.as_ref().and_then(Keys::limit).is_some()
    }

    /// The addresses that this client tries, beginning with the preferred one. A node whose name has several addresses
    /// is listed with each.
    pub fn known_addresses(&self) -> Vec<SocketAddr> {
        let nodes = self.inner.nodes.lock().all();
        nodes.into_iter().flat_map(all_addresses).collect()
    }

    /// The path of the directory that this client sees as its root: `/`, unless its certificate is scoped.
    pub fn scope(&self) -> Vec<u8> {
        let limit = self.inner.links.own.keys.as_ref().and_then(Keys::limit);
        limit.map_or(b"/".into(), |limit| limit.path.clone())
    }

    /// The node of this process. `None`: this client uses nodes of other processes.
    pub fn node(&self) -> Option<NodeId> {
        self.inner.local_node.as_ref()?.identity().node
    }

    /// The node in use. `None`: it is in this process.
    pub(crate) fn address(&self) -> Option<SocketAddr> {
        self.inner.nodes.lock().current()
    }
}
