//! The invariants of the file system hold on every replica at any time.
//!
//! Source: `fs::State`, where they are numbered.

use super::Check;
use keelfs_net::NodeId;
use keelfs_raft::Replica;

pub fn holds(node: NodeId, replica: &Replica) -> Check {
    replica.state().check().map_err(|violation| format!("file system of node {node}: {violation}"))
}
