//! An early election when the process of the leader has ended.
//!
//! openraft waits for the voter lease, which is needed for safety, and then for an election timeout, which spares a slow
//! leader. But a leader whose machine refuses connections, or runs a new process, is not slow. Then the voters campaign
//! as soon as the voter lease has ended, one after the other. A pre-vote comes first, so a mistake deposes nobody.

use crate::net::{NetError, NodeId};
use crate::raft::base::payload::MembersAt;
use crate::raft::base::settings::Timing;
use crate::raft::parts::Parts;
use crate::raft::peers::messages::INTRODUCE;
use crate::raft::storage::machine::Raft;
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;
use tokio::time::{sleep, sleep_until};

pub async fn run(raft: Raft, parts: Arc<Parts>, timing: Timing) -> Infallible {
    // Enough for an election, and for the voter leases of the others to end.
    let turn = timing.heartbeat / 2;
    parts.admission.admitted().await;
    loop {
        let (heard, leader) = (parts.peers.leader_heard(), parts.leases.trust.leader());
        let Some((heard, leader)) = heard.zip(leader.filter(|leader| leader.node_id != parts.own)) else {
            sleep(timing.election_min).await;
            continue;
        };
        let earlier = |node: &&NodeId| **node < parts.own && **node != leader.node_id;
        let rank = parts.voters().all().iter().filter(earlier).count() as u32;
        sleep_until((heard + timing.election_max + turn / 4 + turn * rank).into()).await;
        let is_silent = || parts.peers.leader_heard() == Some(heard) && parts.leases.trust.leader() == Some(leader);
        if !is_silent() {
            continue;
        }
        if has_ended(&parts, leader.node_id, heard, timing).await && is_silent() {
            // Fails only if Raft has stopped.
            let _ = raft.trigger().elect(true).await;
        }
        sleep(timing.election_max).await;
    }
}

/// Whether the process that this node had at that time has certainly ended.
async fn has_ended(parts: &Parts, node: NodeId, heard: Instant, timing: Timing) -> bool {
    let Some(address) = parts.peers.address_of(node) else { return false };
    let introduction = parts.admission.introduction();
    let asked = parts.peers.ask::<_, MembersAt>((node, address), INTRODUCE, &introduction, timing.heartbeat).await;
    let error = asked.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref::<NetError>());
    error.is_some_and(NetError::nothing_listens) || parts.admission.appeared(node) > Some(heard)
}
