//! The [`Server`], and what all its handlers share.

use crate::leader::LeaderClient;
use crate::open_files::OpenFilesPoll;
use crate::reading::Reader;
use keelfs_base::telemetry::timings::Timings;
use keelfs_net::Identity;
use keelfs_protocol::*;
use keelfs_raft::Replica;
use std::sync::atomic::AtomicU64;
use std::sync::{Arc, OnceLock};

/// Answers the requests of clients, and those that nodes make for their clients. Cloning is cheap.
#[derive(Clone)]
pub struct Server {
    pub(crate) inner: Arc<ServerParts>,
}

pub(crate) struct ServerParts {
    pub(crate) replica: Replica,
    pub(super) leader: Arc<LeaderClient<Replica>>,
    pub(crate) reader: Reader,
    pub(crate) own: Identity,
    pub(crate) status: Box<dyn Fn() -> NodeStatus + Send + Sync>,
    pub(super) requests: Arc<Timings>,
    pub(super) traffic: Arc<Traffic>,
    pub(super) metrics: OnceLock<Box<dyn Fn() -> String + Send + Sync>>,
    /// Locked during a `CheckState`.
    pub(super) checking: Arc<tokio::sync::Mutex<()>>,
    pub(super) open_files_poll: OpenFilesPoll,
}

/// The data of files that clients have sent to a node, and got from it, in bytes.
#[derive(Debug, Default)]
pub struct Traffic {
    pub written: AtomicU64,
    pub read: AtomicU64,
}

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

    /// Only the first call counts.
    pub fn report_metrics(&self, metrics: impl Fn() -> String + Send + Sync + 'static) {
        let _ = self.inner.metrics.set(Box::new(metrics));
    }
}
