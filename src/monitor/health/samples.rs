//! Reports of imaginary nodes, for tests here and in other crates.

use super::report::NodeReport;
use keelfs_net::NodeId;
use keelfs_proxy::NodeStatus;
use keelfs_raft::ReplicaStatus;
use std::net::SocketAddr;

fn address(id: NodeId) -> SocketAddr {
    SocketAddr::from(([127, 0, 0, 1], 7700 + id as u16))
}

pub fn report(id: NodeId, role: &str, term: u64) -> NodeReport {
    let (role, state_hash) = (role.to_string(), "ab".repeat(16));
    let replica = ReplicaStatus {
        role,
        term,
        leader: None,
        last_log: 9,
        applied: 8,
        state_hash,
        snapshot: 0,
        purged: 0,
        log_bytes: 1,
        compared: Default::default(),
        scrub: Default::default(),
        free_bytes: 1 << 30,
        storage_full: false,
    };
    let (cluster, version) = (uuid::Uuid::nil(), "1".to_string());
    let status = NodeStatus {
        cluster,
        node: id,
        address: address(id),
        pid: 42,
        version,
        incarnation: 6,
        run: 1,
        holds: 8,
        mounts: vec![],
        cs733: None,
        replica,
    };
    NodeReport::of(id, address(id), Ok(status))
}

pub fn down(id: NodeId) -> NodeReport {
    NodeReport::of(id, address(id), Err("refused".into()))
}
