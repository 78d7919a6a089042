//! A follower watches its leader, and starts an early election when the process of that has ended.
//!
//! openraft waits for the voter lease, which is needed for safety, and then for an election timeout, which spares a slow
//! leader. But a leader whose machine refuses connections, or runs a new process, is not slow. Then the voters campaign
//! as soon as the voter lease has ended, one after the other, and witnesses last. A pre-vote comes first, so a mistake
//! deposes nobody.

use crate::base::payload::MembersAt;
use crate::base::settings::Timing;
use crate::parts::Parts;
use crate::peers::messages::INTRODUCE;
use crate::storage::machine::Raft;
use keelfs_net::{NetError, NodeId};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;
use tokio::time::{sleep, sleep_until};

pub async fn run(raft: Raft, parts: Arc<Parts>, timing: Timing) -> Infallible {
    // Enough for an election, and for the voter leases of the others to end.
    let turn = timing.heartbeat / 2;
    let trust = &parts.leases.trust;
    // The vote is read each time: a node that has voted for a successor meanwhile must not campaign against it.
    let followed = || {
        let vote = parts.metrics.read(|metrics| metrics.vote);
        trust.heard().filter(|(leader, _)| vote.committed && vote.leader_id == *leader && leader.node_id != parts.own)
    };
    parts.admission.admitted().await;
    // No message wakes this task. No pause is much longer than a voter lease, so a new leader is noticed in time.
    loop {
        let last = followed();
        let Some((leader, heard)) = last else {
            sleep(timing.election_min).await;
            continue;
        };
        let order = |node| (parts.published.state().is_witness(node), node);
        let earlier = |node: &&NodeId| order(**node) < order(parts.own) && **node != leader.node_id;
        let rank = parts.voters().all().iter().filter(earlier).count() as u32;
        let due = heard + timing.election_max + turn / 4 + turn * rank;
        sleep_until(due.into()).await;
        if followed() == last {
            if has_ended(&parts, leader.node_id, heard, timing).await && followed() == last {
                // Fails only if Raft has stopped.
                let _ = raft.trigger().elect(true).await;
            }
            sleep(timing.election_max).await;
        }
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
