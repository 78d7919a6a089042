//! Who a process is, and whether it may take part.
//!
//! A node id alone is not enough. For example, node 2 starts from an old copy of its data directory, and has forgotten
//! a vote. If it voted again, a term could get two leaders. So a node also describes its [`Start`], which the
//! [`AdmissionCheck`] of the other end examines.

use super::keys::{Keys, Limit};
use super::message::{KIND_REJECTED, Message, Purpose, SUPERSEDED};
use bytes::Bytes;
use keelfs_base::codec;
use std::net::SocketAddr;
use std::sync::Arc;

pub type NodeId = u64;

/// How a process identifies itself in a handshake.
#[derive(Clone, Debug)]
pub struct Identity {
    /// Nil for a client that accepts any cluster.
    pub cluster: uuid::Uuid,
    /// `None`: a client.
    pub node: Option<NodeId>,
    /// All zeros for a client.
    pub start: Start,
    /// `None`: nothing is encrypted.
    pub keys: Option<Keys>,
}

/// One start of a node. The cluster compares it with the recorded starts, and so detects a data directory that was
/// emptied or replaced by an old copy.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Start {
    /// Chosen at random when the data directory was created.
    pub instance: uuid::Uuid,
    /// The number of this start. It is stored in the data directory and rises at each start, so an old copy of the
    /// directory repeats a number that was used before.
    pub incarnation: u64,
    /// Chosen at random at each start. It tells the recorded start from the start of a copy with the same
    /// `incarnation`.
    pub run: u64,
    /// Index of the last log entry at this start. A log that ends before an entry that the node has acknowledged is an
    /// old copy. `u64::MAX`: the node is still opening its log, and does not know the index yet.
    pub log_end: u64,
}

/// Decides which starts of nodes may take part.
pub trait AdmissionCheck: Send + Sync + 'static {
    /// `Err`: this start of this node may never take part.
    fn admit(&self, node: NodeId, start: &Start) -> Result<(), Rejection>;

    /// The admission check of another node has rejected this process.
    fn expelled(&self, rejection: Rejection);

    /// The request whose response names the release of a node. Up to 0.11.0, the handshake does not.
    fn release_request(&self) -> Option<Message> {
        None
    }

    /// `Err`: the response to [`AdmissionCheck::release_request`] names a release that is too old.
    fn check_release(&self, _response: &Message) -> Result<(), String> {
        Ok(())
    }
}

/// Why a start of a node may never take part in the cluster.
#[derive(Clone, Debug, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub struct Rejection {
    /// `true`: the node was removed from the membership. `false`: its data directory has lost state, or `keelfs
    /// recover` has replaced its cluster.
    pub removed: bool,
    pub why: String,
}

impl Rejection {
    pub(super) fn superseded(old: uuid::Uuid, new: uuid::Uuid) -> Rejection {
        Rejection { removed: false, why: format!("{SUPERSEDED}{old} with cluster {new}") }
    }

    /// Whether the node was rejected because its cluster was [replaced](super::lineage). Only the text says so, because
    /// a rejection is sent to nodes of all releases, and cannot get another field.
    pub fn is_superseded(&self) -> bool {
        self.why.starts_with(SUPERSEDED)
    }

    pub(super) fn message(&self) -> Message {
        match codec::encode("rejection", self) {
            Ok(bytes) => Message { kind: KIND_REJECTED, header: bytes.into(), body: Bytes::new() },
            Err(e) => Message::refused(e.to_string()),
        }
    }
}

/// What a server knows about the other end of a connection that it has accepted.
#[derive(Clone, Debug)]
pub struct Caller {
    pub address: SocketAddr,
    /// `None`: a client.
    pub node: Option<NodeId>,
    pub start: Start,
    pub purpose: Purpose,
    /// A number that identifies the caller's certificate; 0 if the connection uses no certificates.
    pub key: u64,
    /// What the caller's scoped certificate allows. `None`: the caller may use everything.
    pub limit: Option<Arc<Limit>>,
}
