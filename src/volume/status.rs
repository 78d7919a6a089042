//! The status of a node, for people and programs (`--json`).

use keelfs_net::NodeId;
use keelfs_raft::ReplicaStatus;
use serde::{Deserialize, Serialize};
use std::net::SocketAddr;
use uuid::Uuid;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeStatus {
    pub cluster: Uuid,
    pub node: NodeId,
    pub address: SocketAddr,
    /// The process id on its machine.
    pub pid: u32,
    /// The version of the program.
    pub version: String,
    /// The number of starts of this data directory.
    pub incarnation: u64,
    /// A random number for this start.
    pub run: u64,
    /// The index of the last entry that is committed and durable in its log.
    pub holds: u64,
    /// Where the tree is mounted beside this node.
    pub mounts: Vec<String>,
    /// The address of the cs733 protocol, if the node serves it.
    pub cs733: Option<SocketAddr>,
    pub replica: ReplicaStatus,
}
