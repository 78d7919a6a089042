//! The commands by which the cluster keeps records about its own nodes.
//!
//! A node whose data directory was emptied, or replaced by an old copy, has forgotten votes and acknowledged entries,
//! and must never take part again. To recognize such a node, the cluster records each start of a node ([`NodeStart`]),
//! and how far the node's log is durable ([`NodeHolds`]). `commands/members.rs` has the rules.

use super::types::LogIndex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// A change of the cluster's records about its nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NodeCommand {
    /// Proposed by a leader: allocate the next node id. The reply is `Node`.
    Allocate,
    /// Proposed by a node: it has started.
    Start { node: u64, start: NodeStart },
    /// Proposed by a leader: record how far each node holds the log durably, as the nodes have reported it.
    Holds(Vec<NodeHolds>),
    /// Proposed by a leader once all members support this format: its rules apply from the next entry on.
    Raise { format: u32 },
    /// As `Allocate`, for a witness.
    AllocateWitness,
    /// Proposed by a leader whose cluster has witnesses: record which bodies the witnesses may free.
    Cover(Coverage),
}

/// Which bodies witnesses may free.
///
/// A witness is a voter that frees the *bodies* (file data) of all entries up to an index, the *horizon*. That is safe
/// if the data nodes that *cover* the horizon are a majority of the voters (see `raft/replica/witnesses`).
///
/// A data node covers the entries up to its newest Raft snapshot: even right after a restart, it knows that they are
/// committed, and has those of their bodies that files use.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The index of the entry with the membership for which the leader has computed `horizon`. The command is refused
    /// if the membership has changed since.
    pub membership: LogIndex,
    /// For the id of each data node, the index of that node's newest Raft snapshot. The state records these indexes,
    /// so that the leader also knows what a node covers while that node is down.
    pub snapshots: BTreeMap<u64, LogIndex>,
    /// Witnesses may free all bodies up to this index.
    pub horizon: LogIndex,
}

/// One start of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStart {
    /// A random number that identifies the data directory. It was chosen when the directory was created.
    pub instance: u128,
    /// Number of starts of the data directory, including this one.
    pub incarnation: u64,
    /// A random number that identifies this start.
    pub run: u64,
    /// The last entry of the node's log at this start.
    pub log_end: LogIndex,
}

/// A node's report that it holds the log durably up to and including the index `upto`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHolds {
    pub node: u64,
    /// The [`NodeStart::run`] of the process that has made the report.
    pub run: u64,
    pub upto: LogIndex,
}
