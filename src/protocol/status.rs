//! The status of a node, for people and programs (`--json`).

use keelfs_net::NodeId;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub cluster: Uuid,
    pub node: NodeId,
    pub address: SocketAddr,
    pub pid: u32,
    /// The release of keelfs that the node runs.
    pub version: String,
    /// How often this node has started. Its data directory keeps the count.
    pub incarnation: u64,
    /// A random number that identifies the current start of the node.
    pub run: u64,
    /// The index of the last entry that the node has both applied and made durable on its disk.
    pub holds: u64,
    /// The mount points that the node was started with, as by `keelfs serve --mount`.
    pub mounts: Vec<String>,
    /// The address of the cs733 protocol, if the node serves it.
    pub cs733: Option<SocketAddr>,
    pub replica: ReplicaStatus,
}

#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ReplicaStatus {
    /// `leader`, `follower`, `candidate`, `learner` or `shutdown`.
    pub role: String,
    pub term: u64,
    pub leader: Option<NodeId>,
    pub last_log: u64,
    pub applied: u64,
    /// The hash of the state at `applied`, in hexadecimal.
    pub state_hash: String,
    /// The index of the newest Raft snapshot.
    pub snapshot: u64,
    /// The index of the last entry that Raft has purged.
    pub purged: u64,
    pub log_bytes: u64,
    pub compared: Comparison,
    pub scrub: ScrubStatus,
    /// The log's reserve does not count as free.
    pub free_bytes: u64,
    /// The disk is full: this node accepts no command that makes the tree grow.
    pub storage_full: bool,
}

/// The last comparison of the replicas' hashes at one log index, which detects a replica that has diverged.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Comparison {
    pub index: u64,
    /// The voters with the same state as this node, including this node if it is a voter.
    pub agree: Vec<NodeId>,
    pub differ: Vec<NodeId>,
}

/// The findings are those of the current pass, or else of the last one.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ScrubStatus {
    pub running: bool,
    /// The passes that were completed since this process started.
    pub passes: u64,
    /// The passes that clients demand have consecutive numbers. This is the last one that has ended.
    pub demand_done: u64,
    /// How much of the log the pass has read.
    pub records: u64,
    pub bytes: u64,
    /// How many parts of the stored data were damaged or missing, and how many of them were repaired.
    pub damaged: u64,
    pub mended: u64,
    /// Only the first few.
    pub findings: Vec<Finding>,
}

/// A part of the stored data that the scrub has found damaged or missing.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Finding {
    /// A description of the part, for people.
    pub what: String,
    /// The paths of files that refer to the part.
    pub files: Vec<String>,
    pub mended: bool,
}
