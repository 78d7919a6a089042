//! The [`Server`], and what all its handlers share.
//!
//! A node answers many requests at once, each with a clone of one [`Server`]. A *handler* is the method that answers
//! one type of request, and the [parent module](super) chooses it. Commands go on to the leader. Queries and reads are
//! answered from this node's replica.

use crate::leader::LeaderClient;
use crate::open_files::OpenFilesPoll;
use crate::reading::Reader;
use keelfs_base::telemetry::timings::Timings;
use keelfs_net::Identity;
use keelfs_protocol::*;
use keelfs_raft::Replica;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

/// Answers the requests of clients, and those that nodes make for their clients. Messages of a kind below
/// [`KIND_FIRST`] belong to Raft, and do not come here. Cloning is cheap.
#[derive(Clone)]
pub struct Server {
    pub(crate) inner: Arc<ServerParts>,
}

/// What the clones of a [`Server`] share.
pub(crate) struct ServerParts {
    pub(crate) replica: Replica,
    /// Passes requests on to the leader, which may be this node.
    pub(super) leader: Arc<LeaderClient<Replica>>,
    /// Answers queries and reads of files.
    pub(crate) reader: Reader,
    /// The identity of this node.
    pub(crate) own: Identity,
    /// Returns the response to `GetStatus`.
    pub(crate) status: Box<dyn Fn() -> NodeStatus + Send + Sync>,
    /// The durations of the answered requests, by type.
    pub(super) requests: Arc<Timings>,
    pub(super) traffic: Arc<Traffic>,
    /// Returns the response to `GetMetrics`.
    pub(super) metrics: OnceLock<Box<dyn Fn() -> String + Send + Sync>>,
    /// Locked during a `CheckState`, so that only one check runs at a time. A check cannot be stopped, and occupies one
    /// of the threads that read the log.
    pub(super) checking: Arc<tokio::sync::Mutex<()>>,
    /// Collects the reports of this node's mounts when a user asks which files are open.
    pub(super) open_files_poll: OpenFilesPoll,
}

/// The data of files that clients have sent to a node, and got from it, in bytes.
#[derive(Debug, Default)]
pub struct Traffic {
    pub written: AtomicU64,
    pub read: AtomicU64,
}

/// Put a result into the response to a request of type `C`. The compiler checks that the types fit.
pub(crate) fn respond<C: Call>(result: Result<C::Response, TryError>) -> Response {
    C::to_response(result)
}

impl Server {
    pub fn new(replica: Replica, own: Identity, status: impl Fn() -> NodeStatus + Send + Sync + 'static) -> Server {
        let leader = Arc::new(LeaderClient::new(own.clone(), replica.clone()));
        let reader = Reader::new(replica.clone(), leader.clone());
        let inner = ServerParts {
            replica,
            leader,
            reader,
            own,
            status: Box::new(status),
            requests: Arc::new(Timings::new(REQUEST_TYPES)),
            traffic: Arc::default(),
            metrics: OnceLock::new(),
            checking: Arc::default(),
            open_files_poll: OpenFilesPoll::default(),
        };
        Server { inner: Arc::new(inner) }
    }

    /// The durations of the answered requests, by type.
    pub fn requests(&self) -> Arc<Timings> {
        self.inner.requests.clone()
    }

    pub fn traffic(&self) -> Arc<Traffic> {
        self.inner.traffic.clone()
    }

    /// Set the function that answers requests for metrics. Only the first call counts.
    pub fn report_metrics(&self, metrics: impl Fn() -> String + Send + Sync + 'static) {
        let _ = self.inner.metrics.set(Box::new(metrics));
    }
}
