//! Connections to nodes, kept open while they are used.
//!
//! The messages on one connection wait behind each other. For example, the renewal of a lease would come too late
//! behind megabytes of a file. So a process has a separate connection, a [`Link`], to a node for each
//! [`ConnectionKind`]. Each function here makes one *try*: it sends a request once, and never repeats it.

use crate::errors::{TryError, Unavailable};
use crate::request::{Call, LeasedRead, ReadFile, ReadView, Request};
use crate::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::ClusterTime;
use keelfs_net::{Identity, Link, Message, NetError, NodeId, Purpose};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::{Duration, Instant};
use tokio_util::sync::CancellationToken;

/// Larger bodies use a connection of their own, so that they do not delay small requests.
const SMALL_BYTES: usize = 32 << 10;
/// The slowest upload that gets enough time, in bytes per second: an eighth of a link of 2 Mbit/s.
const UPLOAD_RATE_MIN: usize = 32 << 10;
/// The most connections that are kept open. That is enough for all seven kinds to each of 16 nodes.
const LINKS_MAX: usize = 112;

/// Which of the connections to a node a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectionKind {
    /// For the requests by which a node asks the leader for the log index that it must apply before it serves a read.
    Confirm,
    /// For the renewals of a client's lease, and for probes of whether a node answers.
    Renewal,
    /// For requests that wait for events or locks.
    Events,
    /// For the queued changes of write-behind. They must not wait behind other requests, because those requests may
    /// themselves be waiting until the queued changes have arrived.
    Queue,
    /// For other requests with little data.
    Small,
    /// For other requests with much data, and for reading ahead.
    Bulk,
    /// For large reads that a program waits for.
    Download,
}

impl ConnectionKind {
    /// The connection for an ordinary request with this body.
    pub fn of(body: &Bytes) -> ConnectionKind {
        if body.len() > SMALL_BYTES { ConnectionKind::Bulk } else { ConnectionKind::Small }
    }

    /// As [`ConnectionKind::of`], but also by the size of the range that the request reads.
    pub fn of_request(request: &Request, body: &Bytes) -> ConnectionKind {
        match request {
            Request::BorrowerRead(_) => ConnectionKind::of_request(&request.clone().without_borrower().0, body),
            Request::ReadFile(ReadFile { range, .. })
            | Request::LeasedRead(LeasedRead { range, .. })
            | Request::ReadView(ReadView { range, .. })
                if range.length as usize > SMALL_BYTES =>
            {
                ConnectionKind::Download
            }
            _ => ConnectionKind::of(body),
        }
    }
}

/// How long a body of so many bytes may need to reach a majority. A client cannot see whether the body still moves,
/// because the slow link may lie behind its node. So it adds this to the time limit of a try.
pub fn upload_time(bytes: usize) -> Duration {
    Duration::from_secs((bytes / UPLOAD_RATE_MIN) as u64)
}

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Destination {
    pub address: SocketAddr,
    /// The node that must answer there. `None`: any node of the cluster.
    pub node: Option<NodeId>,
    /// Which connection to that node is used.
    pub lane: ConnectionKind,
}

/// The open connections of a client or a node, and what their responses have said about the cluster.
pub struct Links {
    /// The identity that this process presents to nodes.
    pub own: Identity,
    open: Mutex<BTreeMap<Destination, Link>>,
    /// Limits how often a failed handshake is logged.
    handshake_warnings: Repeated,
    /// The cluster time in the last response that had one. A client sends it with its commands, so that the leader can
    /// tell how old they are.
    pub heard: Mutex<Option<ClusterTime>>,
    /// Cancelled when this process learns that its cluster is obsolete: `keelfs recover` has made a new cluster from
    /// it, and a node of the new cluster has said so.
    pub superseded: CancellationToken,
}

impl Links {
    pub fn new(own: Identity) -> Links {
        Links {
            own,
            open: Mutex::default(),
            handshake_warnings: Repeated::default(),
            heard: Mutex::default(),
            superseded: CancellationToken::default(),
        }
    }

    /// Take over those connections of `other` that lead to this cluster.
    pub fn take_over(&self, other: &Links) {
        let others = other.open.lock().clone();
        self.open.lock().extend(others.into_iter().map(|(to, link)| (to, link.narrowed_to(self.own.cluster))));
    }

    /// The connection to this destination. It is created if it does not exist yet.
    pub fn link(&self, to: Destination) -> Link {
        let mut open = self.open.lock();
        if open.len() >= LINKS_MAX {
            // So many connections accumulate only if the members have changed many times. Those that are still needed
            // are opened again. Calls in flight are not affected, because each has a clone of its link.
            open.clear();
        }
        // A connection with the purpose `Control` is closed sooner than others if the peer does not acknowledge its
        // data. That suits the requests for a read index: they are small, and reads would hang on a dead connection.
        let purpose = if to.lane == ConnectionKind::Confirm { Purpose::Control } else { Purpose::Client };
        let connect = || Link::new(self.own.clone(), to.address, to.node, purpose);
        open.entry(to).or_insert_with(connect).clone()
    }

    /// Send one encoded request, and wait for the response with its body.
    ///
    /// The future is boxed and the function is never inlined, so that other crates do not compile the future again. The
    /// same goes for `send`.
    #[inline(never)]
    pub fn call(
        &self,
        to: Destination,
        request: Message,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(Response, Bytes), NetError>> {
        Box::pin(self.exchange(to, request, deadline))
    }

    /// The work of [`Links::call`]. It also sets `superseded` and `heard` from what the node has said.
    async fn exchange(
        &self,
        to: Destination,
        request: Message,
        deadline: Instant,
    ) -> Result<(Response, Bytes), NetError> {
        let response = match self.link(to).call(request, deadline).await {
            Ok(response) => response,
            Err(e) => {
                if e.is_superseded() {
                    self.superseded.cancel();
                }
                tracing::debug!("a request failed: {e}");
                return Err(e);
            }
        };

        // A node of a later release may send a response that this release cannot decode. That node has received the
        // request, and may have executed it, so the outcome is unknown.
        let decoded = Response::from_message(&response).unwrap_or_else(|e| {
            tracing::warn!("cannot decode the response of {}: {e}", to.address);
            Response::Unknown
        });
        if let Some(time) = decoded.time(&response.body) {
            *self.heard.lock() = Some(time);
        }
        Ok((decoded, response.body))
    }

    /// Send one request with [`Links::send`], and return its result, in the type that belongs to the request.
    pub async fn ask<C: Call>(
        &self,
        to: Destination,
        request: C,
        body: Bytes,
        deadline: Instant,
    ) -> Result<(C::Response, Bytes), TryError> {
        let (response, body) = self.send(to, request.into(), body, deadline).await?;
        Ok((C::from_response(response)?, body))
    }

    /// As [`Links::call`], but encodes the request, and turns an error of the connection into a [`TryError`].
    ///
    /// Some requests override `to.lane`: waits for events or locks always use [`ConnectionKind::Events`], and a flush
    /// of write-behind always uses [`ConnectionKind::Queue`].
    #[inline(never)]
    pub fn send(
        &self,
        to: Destination,
        request: Request,
        body: Bytes,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(Response, Bytes), TryError>> {
        Box::pin(async move {
            let to = match request {
                Request::AwaitEvents(_) | Request::AwaitLocks(_) => Destination { lane: ConnectionKind::Events, ..to },
                Request::Flush(_) => Destination { lane: ConnectionKind::Queue, ..to },
                _ => to,
            };
            // `TryError` has no variant for a request that cannot be encoded. `Unreadable` at least carries the reason.
            let message = request.message(body).map_err(|e| TryError::Unreadable { why: e.to_string() })?;
            match self.exchange(to, message, deadline).await {
                Ok(response) => Ok(response),
                // A node refuses a message that it cannot decode. If this kind of request was added in a recent release
                // (`is_new`), the refusal is taken to mean that the node runs an earlier one.
                Err(NetError::Refused { .. }) if request.is_new() => Err(TryError::Unsupported),
                Err(error) => {
                    self.warn_of_failed_handshake(&error);
                    Err(lost(&error))
                }
            }
        })
    }

    /// If this process is a client, log a failed handshake or a wrong date of a certificate. Retries do not mend these
    /// errors. And the programs on a mount get only an error number, so the user would not learn the cause otherwise.
    fn warn_of_failed_handshake(&self, error: &NetError) {
        let is_node = self.own.node.is_some();
        if is_node {
            return;
        }
        match error {
            NetError::Handshake { why, .. } => self.handshake_warnings.warn(why, error),
            NetError::CertificateDate { .. } => self.handshake_warnings.warn("date", error),
            _ => {}
        }
    }
}

/// The error of a try that got no response. Its outcome is unknown, unless the request has certainly not arrived.
pub fn lost(error: &NetError) -> TryError {
    if error.may_have_arrived() { TryError::Unknown } else { Unavailable::Unreachable.into() }
}
