//! A follower watches its leader, and starts an early election when the leader's process has ended.
//!
//! After the leader's last message, openraft waits for the [voter lease](crate::leases::Trust), which is needed for
//! safety. It then waits for an election timeout, in case the leader is only slow. But a leader whose machine refuses
//! connections, or runs a new process, is not slow. Then the voters campaign as soon as the voter lease has ended, one
//! after the other, and witnesses last. A pre-vote comes first, so a mistake deposes nobody.

use crate::base::payload::MembersAt;
use crate::base::settings::Timing;
use crate::base::types::LeaderId;
use crate::parts::Parts;
use crate::peers::messages::INTRODUCE;
use crate::storage::machine::Raft;
use keelfs_net::{NetError, NodeId};
use std::convert::Infallible;
use std::sync::Arc;
use std::time::Instant;
use tokio::time::{sleep, sleep_until};

/// Watch the leader until the replica stops.
pub async fn run(raft: Raft, parts: Arc<Parts>, timing: Timing) -> Infallible {
    // The time between the campaigns of two voters. It is enough for an election, and for the voter leases of the
    // others to end.
    let turn = timing.heartbeat / 2;
    parts.admission.admitted().await;
    // No message wakes this task. No pause is much longer than a voter lease, so a new leader is noticed in time.
    loop {
        let Some((leader, heard)) = last_message_of_leader(&parts) else {
            sleep(timing.election_min).await;
            continue;
        };
        let is_still_silent = || last_message_of_leader(&parts) == Some((leader, heard));

        let voter_lease_end = heard + timing.election_max;
        let own_turn = voter_lease_end + turn / 4 + turn * voters_before(&parts, leader.node_id);
        sleep_until(own_turn.into()).await;
        if !is_still_silent() {
            continue;
        }

        let leader_has_ended = has_ended(&parts, leader.node_id, heard, timing).await;
        if leader_has_ended && is_still_silent() {
            let with_pre_vote = true;
            // Fails only if Raft has stopped.
            let _ = raft.trigger().elect(with_pre_vote).await;
        }
        sleep(timing.election_max).await;
    }
}

/// The leader that this node follows, and when its last message arrived. `None`: this node follows no other node.
fn last_message_of_leader(parts: &Parts) -> Option<(LeaderId, Instant)> {
    // The vote is read each time: a node that has voted for a successor meanwhile must not campaign against it.
    let vote = parts.metrics.read(|metrics| metrics.vote);
    let (leader, heard) = parts.leases.trust.heard()?;
    let is_followed = vote.committed && vote.leader_id == leader;
    (is_followed && leader.node_id != parts.own).then_some((leader, heard))
}

/// How many voters campaign before this node: data nodes come before witnesses, and lower ids before higher ones.
fn voters_before(parts: &Parts, leader: NodeId) -> u32 {
    let order = |node| (parts.published.state().is_witness(node), node);
    let voters = parts.voters().all().into_iter();
    voters.filter(|voter| order(*voter) < order(parts.own) && *voter != leader).count() as u32
}

/// Whether the process that ran on `node` at the time `heard` has certainly ended.
async fn has_ended(parts: &Parts, node: NodeId, heard: Instant, timing: Timing) -> bool {
    let Some(address) = parts.peers.address_of(node) else { return false };
    let introduction = parts.admission.introduction();
    let asked = parts.peers.ask::<_, MembersAt>((node, address), INTRODUCE, &introduction, timing.heartbeat).await;
    let net_error = asked.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref::<NetError>());
    if net_error.is_some_and(NetError::nothing_listens) {
        return true;
    }
    // A new process of that node has replaced the old one.
    parts.admission.appeared(node).is_some_and(|appeared| appeared > heard)
}
