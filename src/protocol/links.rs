//! Connections to nodes, kept open while they are used.

use crate::errors::{TryError, Unavailable};
use crate::request::{Call, Request};
use crate::response::Response;
use bytes::Bytes;
use futures_util::future::BoxFuture;
use keelfs_base::telemetry::repeated::Repeated;
use keelfs_fs::ClusterTime;
use keelfs_net::{Identity, Link, Message, NetError, NodeId, Purpose};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::time::Instant;
use tokio_util::sync::CancellationToken;

/// Larger bodies use a connection of their own, so that they do not delay small requests.
const SMALL_BYTES: usize = 32 << 10;
/// Connections kept open at one time: six to each of some nodes.
const LINKS_MAX: usize = 96;

/// The connection that a request uses.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum ConnectionKind {
    /// Read indexes.
    Confirm,
    /// What a client that keeps answers has to drop, and probes.
    Renewal,
    /// Requests that wait for events or locks.
    Events,
    /// Queued entries, for which requests on the other connections may wait.
    Queue,
    Small,
    Bulk,
}

impl ConnectionKind {
    pub fn of(body: &Bytes) -> ConnectionKind {
        if body.len() > SMALL_BYTES { ConnectionKind::Bulk } else { ConnectionKind::Small }
    }
}

/// Where a request goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Destination {
    pub address: SocketAddr,
    /// The node that must answer there. `None`: any node of the cluster.
    pub node: Option<NodeId>,
    pub lane: ConnectionKind,
}

pub struct Links {
    pub own: Identity,
    open: Mutex<BTreeMap<Destination, Link>>,
    refusals: Repeated,
    /// The cluster time in the last response that had one.
    pub heard: Mutex<Option<ClusterTime>>,
    /// Cancelled when a node has said that its cluster replaces ours.
    pub superseded: CancellationToken,
}

impl Links {
    pub fn new(own: Identity) -> Links {
        let (open, refusals, heard, superseded) = Default::default();
        Links { own, open, refusals, heard, superseded }
    }

    pub fn link(&self, to: To) -> Link {
        let mut open = self.open.lock();
        if open.len() >= LINKS_MAX {
            // The members have changed many times. Calls in flight keep their connections.
            open.clear();
        }
        let purpose = if to.lane == ConnectionKind::Confirm { Purpose::Control } else { Purpose::Client };
        let new = || Link::new(self.own.clone(), to.address, to.node, purpose);
        open.entry(to).or_insert_with(new).clone()
    }

    /// Send one request, and wait for the response with its body.
    #[inline(never)]
    pub fn call(
        &self,
        to: Destination,
        request: Message,
        deadline: Instant,
    ) -> BoxFuture<'_, Result<(Response, Bytes), NetError>> {
        Box::pin(self.exchange(to, request, deadline))
    }

    async fn exchange(&self, to: Destination, request: Message, deadline: Instant) -> Result<(Response, Bytes), NetError> {
        let response = self.link(to).call(request, deadline).await;
        if response.as_ref().is_err_and(NetError::is_superseded) {
            self.superseded.cancel();
        }
        let response = response.inspect_err(|e| tracing::debug!("a request failed: {e}"))?;
        // A response that cannot be decoded is of a later release: the request has arrived.
        let decoded = Response::from_message(&response).unwrap_or_else(|e| {
            tracing::warn!("cannot decode the response of {}: {e}", to.address);
            Response::Unknown
        });
        if let Some(time) = decoded.time(&response.body) {
            *self.heard.lock() = Some(time);
        }
        Ok((decoded, response.body))
    }

    /// As [`Links::call`], for a request whose type determines that of the response.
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
            let message = request.message(body).map_err(|e| TryError::Unreadable { why: e.to_string() })?;
            match self.exchange(to, message, deadline).await {
                Ok(response) => Ok(response),
                Err(NetError::Refused { .. }) if request.is_new() => Err(TryError::Unsupported),
                Err(error) => {
                    // Waiting does not help, and the programs on a mount get only an error number.
                    if self.own.node.is_none() {
                        match &error {
                            NetError::Handshake { why, .. } => self.refusals.warn(why, &error),
                            NetError::CertificateDate { .. } => self.refusals.warn("date", &error),
                            _ => {}
                        }
                    }
                    Err(lost(&error))
                }
            }
        })
    }
}

/// What is known of a request without a response.
pub fn lost(error: &NetError) -> TryError {
    if error.may_have_arrived() { TryError::Unknown } else { Unavailable::Unreachable.into() }
}

// Released names.
#[doc(hidden)]
pub use {ConnectionKind as Lane, Destination as To};
