//! A follower watches its leader, and starts an early election when the leader's process has ended.
//!
//! When the [voter lease](crate::leases::Trust) has ended, openraft waits for a further election timeout, in case the
//! leader is only slow. But a leader whose machine refuses connections, or runs a new process, has ended. Then the
//! voters campaign as soon as the voter lease has ended, one after the other.
//!
//! A mistaken campaign deposes no working leader, because it begins with a pre-vote.

use crate::base::payload::MembersAt;
use crate::base::settings::Timing;
use crate::base::types::LeaderId;
use crate::parts::Parts;
use crate::peers::messages::INTRODUCE;
use crate::storage::machine::Raft;
use keelfs_net::{NetError, NodeId};
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::{sleep, sleep_until};

pub async fn run(raft: Raft, parts: Arc<Parts>, timing: Timing) -> ! {
    // The time between the campaigns of two voters. It is enough for an election, and for the voter lease to end on
    // the voters that have received the leader's last message a little later.
    let turn = timing.heartbeat / 2;
    let voter_lease = timing.election_max;
    parts.admission.admitted().await;

    // This loop polls, so that the leader's messages need not wake it. That hardly delays a campaign: this node must
    // wait for a voter lease after any leader's last message anyway, and no sleep is much longer than that.
    loop {
        let Some((leader, last_message_at)) = last_message_of_leader(&parts) else {
            sleep(timing.election_min).await;
            continue;
        };
        let is_still_silent = || last_message_of_leader(&parts) == Some((leader, last_message_at));

        let first_turn = last_message_at + voter_lease + turn / 4;
        let own_turn = first_turn + turn * voters_before(&parts, leader.node_id);
        sleep_until(own_turn.into()).await;
        if !is_still_silent() {
            continue;
        }

        let leader_has_ended = has_ended(&parts, leader.node_id, last_message_at, timing).await;
        // A message of a leader may have arrived during that check.
        if leader_has_ended && is_still_silent() {
            let with_pre_vote = true;
            // Fails only if Raft has stopped.
            let _ = raft.trigger().elect(with_pre_vote).await;
        }
        // An election needs time to end.
        sleep(timing.election_max).await;
    }
}

/// The leader that this node follows, and when its last message arrived. `None`: this node follows no other node.
fn last_message_of_leader(parts: &Parts) -> Option<(LeaderId, Instant)> {
    // The vote is read each time: a node that has voted for a successor meanwhile must not campaign against it.
    let vote = parts.metrics.read(|metrics| metrics.vote);
    let (leader, arrived_at) = parts.leases.trust.last_request()?;
    let is_followed = vote.committed && vote.leader_id == leader;
    (is_followed && leader.node_id != parts.own).then_some((leader, arrived_at))
}

/// How many voters campaign before this node: data nodes come before witnesses, and lower ids before higher ones.
fn voters_before(parts: &Parts, leader: NodeId) -> u32 {
    let order = |node| (parts.published.state().is_witness(node), node);
    let voters = parts.voters().all().into_iter();
    voters.filter(|voter| order(*voter) < order(parts.own) && *voter != leader).count() as u32
}

/// Whether the process that ran on `node` at the time `last_message_at` has certainly ended.
async fn has_ended(parts: &Parts, node: NodeId, last_message_at: Instant, timing: Timing) -> bool {
    if refuses_connections(parts, node, timing.heartbeat).await {
        return true;
    }
    // If a new process has first connected after the last message, the process that led is gone.
    parts.admission.appeared(node).is_some_and(|first_connected_at| first_connected_at > last_message_at)
}

/// Whether the node's machine says within this time that nothing listens at the node's address. If a process does, the
/// handshake tells the admission which one.
pub(super) async fn refuses_connections(parts: &Parts, node: NodeId, time: Duration) -> bool {
    let Some(address) = parts.peers.address_of(node) else { return false };
    let introduction = parts.admission.introduction();
    let asked = parts.peers.ask::<_, MembersAt>((node, address), INTRODUCE, &introduction, time).await;
    let net_error = asked.as_ref().err().and_then(|error| error.get_ref()?.downcast_ref::<NetError>());
    net_error.is_some_and(NetError::nothing_listens)
}
