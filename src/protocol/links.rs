//! Connections to nodes, kept open while they are used. Each function here makes one try.
//!
//! The messages on one connection wait behind each other: the renewal of a lease would come too late behind megabytes
//! of a file. So a process has a separate [`Link`] to a node for each [`ConnectionKind`].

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

/// Larger bodies use a connection of their own.
const SMALL_BYTES: usize = 32 << 10;
/// The slowest upload that gets enough time, in bytes per second: an eighth of a link of 2 Mbit/s.
const UPLOAD_RATE_MIN: usize = 32 << 10;
/// Enough for all seven kinds to each of 16 nodes.
const LINKS_MAX: usize = 112;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectionKind {
    /// For the read indexes that a node gets from the leader.
    Confirm,
    /// For the renewals of a client's lease, and for probes of whether a node answers.
    Renewal,
    /// For requests that wait for events or locks.
    Events,
    /// For the queue of write-behind. It must not wait behind other requests, which may be waiting for the queue.
    Queue,
    /// For other requests with little data.
    Small,
    /// For other requests with much data, and for reading ahead.
    Bulk,
    /// For large reads that a program waits for.
    Download,
}

impl ConnectionKind {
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

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Destination {
    pub address: SocketAddr,
    /// The node that must answer there. `None`: any node of the cluster.
    pub node: Option<NodeId>,
    pub lane: ConnectionKind,
}

/// The open connections of a client or a node, and what their responses have said about the cluster.
pub struct Links {
    pub own: Identity,
    open: Mutex<BTreeMap<Destination, Link>>,
    handshake_warnings: Repeated,
    /// The cluster time in the last response that had one.
    pub heard: Mutex<Option<ClusterTime>>,
    /// Cancelled when a node says that `keelfs recover` has replaced this cluster by a new one.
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

    pub fn link(&self, to: Destination) -> Link {
        let mut open = self.open.lock();
        if open.len() >= LINKS_MAX {
            // This happens only after many changes of the members. Calls in flight are not affected, because each has a
            // clone of its link.
            open.clear();
        }
        // A `Control` connection is closed sooner if the peer does not acknowledge its data. That suits the requests
        // for a read index: they are small, and reads would hang on a dead connection.
        let purpose = if to.lane == ConnectionKind::Confirm { Purpose::Control } else { Purpose::Client };
        let connect = || Link::new(self.own.clone(), to.address, to.node, purpose);
        open.entry(to).or_insert_with(connect).clone()
    }

    /// Send one encoded request, and wait for the response with its body.
    ///
    /// This and `send` are boxed and never inlined, so that other crates do not compile the futures again.
    #[inline(never)]
    pub fn call(
        &self,
        to: Destination,
        request: Message,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(Response, Bytes), NetError>> {
        Box::pin(self.exchange(to, request, deadline))
    }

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

        // The node may run a later release, and may have executed the request.
        let decoded = Response::from_message(&response).unwrap_or_else(|e| {
            tracing::warn!("cannot decode the response of {}: {e}", to.address);
            Response::Unknown
        });
        if let Some(time) = decoded.time(&response.body) {
            *self.heard.lock() = Some(time);
        }
        Ok((decoded, response.body))
    }

    /// As [`Links::send`], with a typed result.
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

    /// As [`Links::call`], but encodes the request, and fails with a [`TryError`]. Some requests override `to.lane`.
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
            // `TryError` has no variant for this. `Unreadable` at least carries the reason.
            let message = request.message(body).map_err(|e| TryError::Unreadable { why: e.to_string() })?;
            match self.exchange(to, message, deadline).await {
                Ok(response) => Ok(response),
                // A node of an earlier release refuses a message that it cannot decode.
                Err(NetError::Refused { .. }) if request.is_new() => Err(TryError::Unsupported),
                Err(error) => {
                    self.warn_of_failed_handshake(&error);
                    Err(lost(&error))
                }
            }
        })
    }

    /// Retries do not mend a failed handshake or a wrong date of a certificate. And the programs on a mount get only an
    /// error number, so the user would not learn the cause otherwise.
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

/// The error of a try that got no response.
pub fn lost(error: &NetError) -> TryError {
    if error.may_have_arrived() { TryError::Unknown } else { Unavailable::Unreachable.into() }
}
