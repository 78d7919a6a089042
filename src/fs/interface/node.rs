//! The commands by which the cluster keeps records about its own nodes. `commands/members.rs` explains why the records
//! are needed.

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
    /// Proposed by a leader: how far the logs of nodes are durable, as reported by these nodes.
    Holds(Vec<NodeHolds>),
    /// Proposed by a leader once all members support this format: its rules apply from the next entry on.
    Raise { format: u32 },
    /// As `Allocate`, for a witness.
    AllocateWitness,
    /// Proposed by a leader whose cluster has witnesses: record which bodies the witnesses may free.
    Cover(Coverage),
}

/// Which bodies the data nodes have, and which ones witnesses may therefore free.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Coverage {
    /// The membership entry for which the horizon was computed. The command is refused if the membership has changed
    /// since.
    pub membership: LogIndex,
    /// The index of the newest Raft snapshot, by data node.
    pub snapshots: BTreeMap<u64, LogIndex>,
    /// Witnesses may free all bodies up to this index.
    pub horizon: LogIndex,
}

/// One start of a node's process.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStart {
    /// Random; chosen when the data directory was created.
    pub instance: u128,
    /// Number of starts of the data directory, including this one.
    pub incarnation: u64,
    /// Random; chosen at this start.
    pub run: u64,
    /// The last entry of the node's log at this start.
    pub log_end: LogIndex,
}

/// A node's report that its log is durable up to and including `upto`. `run` is the [`NodeStart::run`] that reports it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeHolds {
    pub node: u64,
    pub run: u64,
    pub upto: LogIndex,
}
