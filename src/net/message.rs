//! The basic types of the network layer: a message, the purpose of a connection, and the errors of a call.
//!
//! Each message has a *kind*, a number that tells the receiver how to decode it. The kinds from 252 on belong to this
//! crate; the users of links define the others.

use super::tls_error::DateError;
use bytes::Bytes;
use std::net::SocketAddr;

/// The first message of a connection, in both directions.
pub(super) const KIND_HELLO: u8 = 255;
/// A response that gives the reason, as text, why the server sends no regular response.
pub(super) const KIND_REFUSED: u8 = 254;
/// A [`Rejection`](super::Rejection) of the node that gets this message. A server sends it as the response to a hello
/// or to a later request. A caller sends it as a request at the end of the handshake.
pub(super) const KIND_REJECTED: u8 = 253;
/// A request or a response of [`gossip`](super::gossip).
pub(super) const KIND_LEDGER: u8 = 252;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Message {
    pub kind: u8,
    /// The small part, such as an encoded request.
    pub header: Bytes,
    /// The bulk data, such as the bytes of a write.
    pub body: Bytes,
}

impl Message {
    /// [`Link::call`](super::Link::call) returns this response as [`NetError::Refused`].
    pub fn refused(why: impl Into<String>) -> Message {
        Message { kind: KIND_REFUSED, header: Bytes::from(why.into().into_bytes()), body: Bytes::new() }
    }
}

/// What a link is for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub enum Purpose {
    /// Votes, leadership transfers, and heartbeats. Heartbeats also confirm before a read that the leader still leads.
    Control,
    /// Log entries and the commit index.
    Append,
    /// The parts of a Raft snapshot, and bodies of log entries.
    Snapshot,
    /// Forwarded requests, and everything from clients.
    Client,
}

#[derive(Debug, Clone, thiserror::Error)]
pub enum NetError {
    /// No connection was established in time, so the message was not sent.
    #[error("cannot connect to {address}: {why}")]
    Connect { address: SocketAddr, why: String },
    /// A process has responded, but one end does not accept the other.
    #[error("handshake with {address} failed: {why}")]
    Handshake { address: SocketAddr, why: String },
    #[error("connection to {address} lost: {why}")]
    Broken { address: SocketAddr, why: String },
    #[error("{address} did not respond in time")]
    Timeout { address: SocketAddr },
    /// The message has arrived, and the server has responded with [`Message::refused`], or has rejected this node.
    #[error("{address} refused the message: {why}")]
    Refused { address: SocketAddr, why: String },
    #[error("{what}: {length} bytes exceed the limit of {limit}")]
    TooLarge { what: &'static str, length: usize, limit: usize },
    /// Like `Handshake`, but the only reason is that a certificate has expired or is not valid yet.
    #[error("handshake with {address} failed: {why}")]
    CertificateDate { address: SocketAddr, why: DateError },
}

/// The reason in [`NetError::Connect`] if the machine responds but refuses the connection.
pub(super) const NOTHING_LISTENS: &str = "no process listens there";

/// How the reason begins with which a recovered cluster turns away the callers of its predecessors. The handshake's
/// response cannot get a field for that, because earlier releases must still decode it.
pub(super) const SUPERSEDED: &str = "`keelfs recover` has replaced cluster ";

impl NetError {
    /// The machine is up, but no process listens at that port: the node is stopped or has another address.
    pub fn nothing_listens(&self) -> bool {
        matches!(self, NetError::Connect { why, .. } if why == NOTHING_LISTENS)
    }

    pub fn is_failed_handshake(&self) -> bool {
        matches!(self, NetError::Handshake { .. } | NetError::CertificateDate { .. })
    }

    pub fn date_error(&self) -> Option<DateError> {
        if let NetError::CertificateDate { why, .. } = self { Some(*why) } else { None }
    }

    /// The node belongs to a cluster that has [replaced](super::lineage) the caller's cluster.
    pub fn is_superseded(&self) -> bool {
        matches!(self, NetError::Handshake { why, .. } if why.starts_with(SUPERSEDED))
    }

    /// `false`: the message has certainly not reached the server's handler. `true`: the server may have executed it.
    pub fn may_have_arrived(&self) -> bool {
        match self {
            NetError::Connect { .. }
            | NetError::Handshake { .. }
            | NetError::CertificateDate { .. }
            | NetError::TooLarge { .. } => false,
            NetError::Broken { .. } | NetError::Timeout { .. } => true,
            // A server also refuses after it has executed a request, for example if the response is too large.
            NetError::Refused { .. } => true,
        }
    }
}
