//! What a client may learn about the nodes if its certificate is [scoped](super) to a directory.
//!
//! Like any client, such a client asks for the status of a node, and for the list of members. But the full responses
//! also tell about the rest of the cluster. For example, `holds` is an index in a node's log, and so counts the changes
//! in the whole tree. The responses keep their types, and the fields that the client does not need are zero or empty.

use keelfs_protocol::*;

/// The part of a node's status that a client needs: which node this is, who leads, and whether there is free space.
/// The fields about the node's process, its mounts, its cs733 gateway and its stored data are zero or empty.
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

/// The part of a roster, the list of members, that a client needs when its node fails: the addresses of the nodes, and
/// which of them respond. The fields about their starts and their logs are zero or empty.
pub(super) fn redacted_roster(roster: Roster) -> Roster {
    let redact = |entry| RosterEntry { incarnation: None, holds: 0, lag: None, ..entry };
    let nodes = roster.nodes.into_iter().map(|(node, entry)| (node, redact(entry))).collect();
    Roster { nodes, ..roster }
}
