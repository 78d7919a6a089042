//! The commands by which the cluster keeps records about its own nodes. `commands/members.rs` has the rules.

use super::types::LogIndex;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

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
    /// Proposed by a leader whose cluster has witnesses.
    Cover(Coverage),
}

/// Which bodies witnesses may free. That is safe if the data nodes that cover the horizon are a majority of the voters
/// (see `raft/replica/witnesses`).
///
/// A data node *covers* the entries up to its newest Raft snapshot: even right after a restart, it knows that they are
/// committed, and has their live bodies.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The index of the entry with the membership for which the leader has computed `horizon`. The command is refused
    /// if the membership has changed since.
    pub membership: LogIndex,
    /// The index of each data node's newest Raft snapshot. The state records these, so that the leader also knows what
    /// a node covers while that node is down.
    pub snapshots: BTreeMap<u64, LogIndex>,
    pub horizon: LogIndex,
}

/// One start of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStart {
    /// A random number that identifies the data directory.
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
    /// The [`NodeStart::run`] of the reporting process.
    pub run: u64,
    pub upto: LogIndex,
}
