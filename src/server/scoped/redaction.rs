//! What a client may learn about the nodes if its certificate is scoped to a directory.
//!
//! The full responses also tell about the rest of the cluster. For example, `holds` counts the changes in the whole
//! tree. So the fields that the client does not need are zero or empty.

use keelfs_protocol::*;

/// A client needs to know which node this is, who leads, and whether there is free space.
pub(super) fn redacted_status(status: NodeStatus) -> NodeStatus {
    let NodeStatus { cluster, node, address, version, replica, .. } = status;
    let ReplicaStatus { role, term, leader, free_bytes, storage_full, .. } = replica;
    NodeStatus {
        cluster,
        node,
        address,
        version,
        pid: 0,
        incarnation: 0,
        run: 0,
        holds: 0,
        mounts: Vec::new(),
        cs733: None,
        replica: ReplicaStatus { role, term, leader, free_bytes, storage_full, ..ReplicaStatus::default() },
    }
}

/// When its node fails, a client needs the addresses of the nodes, and which of them respond.
pub(super) fn redacted_roster(roster: Roster) -> Roster {
    let redact = |entry| RosterEntry { incarnation: None, holds: 0, lag: None, ..entry };
    let nodes = roster.nodes.into_iter().map(|(node, entry)| (node, redact(entry))).collect();
    Roster { nodes, ..roster }
}
