//! openraft's type parameters, and conversions between its types and those of the log.
//!
//! The log and the messages between nodes use our own [`EntryId`] instead of openraft's `LogId`, so that no format
//! depends on how openraft serializes its types.

use bytes::Bytes;
use keelfs_fs::{ClusterTime, Outcome, Request, Timestamp};
use keelfs_log::{Body, EntryId};
use keelfs_protocol::Member;
use openraft::RaftMetrics;
use openraft::async_runtime::watch::WatchReceiver;
use serde::{Deserialize, Serialize};
use std::fmt;
use std::sync::{Arc, OnceLock};

openraft::declare_raft_types!(
    /// The type parameters of Raft.
    pub Types:
        // The data of an entry, and the result of applying it.
        D = Proposal,
        R = Applied,
        NodeId = u64,
        Node = Member,
        Term = u64,
        LeaderId = LeaderId,
        Vote = Vote,
        Payload = Payload,
        Entry = Entry,
);

pub type LeaderId = openraft::impls::leader_id_adv::LeaderId<u64, u64>;
pub type LogId = openraft::LogId<LeaderId>;
pub type Vote = openraft::Vote<LeaderId>;
pub type Payload = openraft::EntryPayload<Proposal, Membership>;
pub type Entry = openraft::Entry<LeaderId, Payload>;
pub type Membership = openraft::Membership<u64, Member>;
pub type StoredMembership = openraft::StoredMembership<LeaderId, Membership>;
pub type SnapshotMeta = openraft::SnapshotMeta<LeaderId, Membership>;
pub type Snapshot<D> = openraft::Snapshot<LeaderId, Membership, D>;
pub type AppendRequest = openraft::raft::AppendEntriesRequest<Types>;
pub type AppendResult = openraft::raft::AppendResult<Types>;
pub type Metrics = openraft::type_config::alias::WatchReceiverOf<Types, RaftMetrics<Types>>;
/// These metrics change with the vote, the role and the membership, and when a message of the leader arrives, but not
/// with the progress of the log.
pub type RoleMetrics =
    openraft::type_config::alias::WatchReceiverOf<Types, openraft::metrics::RaftServerMetrics<Types>>;

/// A handle of openraft's metrics that can be created and cloned before Raft runs.
#[derive(Clone, Default)]
pub struct SharedMetrics(Arc<OnceLock<Metrics>>);

impl SharedMetrics {
    /// Called once, when openraft has started.
    pub fn begin(&self, metrics: Metrics) {
        let _ = self.0.set(metrics);
    }

    /// A copy of the newest metrics. Before Raft runs, they contain nothing.
    ///
    /// The metrics are behind a read-write lock, and openraft waits while a reader holds it. If that reader took the
    /// lock a second time, it would wait behind openraft, which is a deadlock. So no caller gets the lock itself.
    pub fn now(&self) -> RaftMetrics<Types> {
        self.read(Clone::clone)
    }

    pub fn membership(&self) -> Arc<StoredMembership> {
        self.read(|metrics| metrics.membership_config.clone())
    }

    /// `part` runs under the lock. It is a function pointer, so it cannot capture this handle and take the lock again.
    pub fn read<T>(&self, part: fn(&RaftMetrics<Types>) -> T) -> T {
        match self.0.get() {
            Some(metrics) => part(&metrics.borrow_watched()),
            None => part(&RaftMetrics::new_initial(0)),
        }
    }
}

/// A request with the times that the leader has added.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamped {
    pub cluster: ClusterTime,
    pub wall: Timestamp,
    pub request: Request,
}

/// The content of a command's entry in memory. Clones share it.
#[derive(Clone, PartialEq)]
pub struct Proposal {
    /// The encoded request with its times. The same bytes go to the log and to every peer.
    pub command: Bytes,
    /// The decoded `command`.
    pub stamped: Arc<Stamped>,
    pub body: Body,
}

pub fn body_length(body: &Body) -> u32 {
    match body {
        Body::Bytes(bytes) => bytes.len() as u32,
        Body::Absent(length) => *length,
    }
}

/// One line for openraft's traces, however large the command is.
impl fmt::Display for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Request { session, sequence, .. } = &self.stamped.request;
        write!(f, "request {}.{}, {} + {} bytes", session.0, sequence.0, self.command.len(), body_length(&self.body))
    }
}

impl fmt::Debug for Proposal {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Applied {
    /// The entry was blank or a membership.
    Nothing,
    Outcome(Outcome),
}

impl fmt::Display for Applied {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(if matches!(self, Applied::Outcome(Err(_))) { "refused" } else { "done" })
    }
}

pub fn entry_id(id: LogId) -> EntryId {
    EntryId { term: id.leader_id.term, node: id.leader_id.node_id, index: id.index }
}

pub fn log_id(id: EntryId) -> LogId {
    LogId::new(LeaderId { term: id.term, node_id: id.node }, id.index)
}
