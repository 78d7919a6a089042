//! Changes of the leader that wait for no election timeout. These tests switch that timeout off.

use super::*;
use crate::base::types::log_id;
use crate::replica::succession;
use futures_util::FutureExt;
use openraft::raft::VoteRequest;

/// On a busy machine, two voters may campaign at once. Then only a timeout helps.
async fn expect_election(cluster: &Cluster, term: u64) {
    until("an election", || cluster.running().iter().any(|replica| replica.status().term > term)).await;
    cluster.set_election_timeouts(true).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_whose_process_has_ended_is_replaced_and_a_silent_one_is_not() {
    let mut cluster = Cluster::start(3).await;
    cluster.set_election_timeouts(false).await;
    let first = cluster.leader().await.id();
    let term = cluster.replica(first).status().term;
    cluster.replica(first).raft.runtime_config().heartbeat(false);
    tokio::time::sleep(3 * TIMING.election_max).await;
    assert!(cluster.running().iter().all(|replica| replica.status().term == term));

    cluster.stop(first).await;
    expect_election(&cluster, term).await;
    cluster.boot(first).await;
    cluster.put("between", body(1, 10)).await;
    cluster.agree().await;

    // A new process listens at the leader's address before the voter lease has ended.
    cluster.set_election_timeouts(false).await;
    let second = cluster.leader().await.status();
    cluster.stop(second.leader.unwrap()).await;
    cluster.boot(second.leader.unwrap()).await;
    cluster.set_election_timeouts(false).await;
    expect_election(&cluster, second.term).await;
    cluster.put("after", body(2, 10)).await;
}

/// On slow disks, a successor may still be saving its election when the next voter's turn comes.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_voter_does_not_campaign_against_the_successor_for_which_it_has_voted() {
    let mut cluster = Cluster::start(3).await;
    cluster.set_election_timeouts(false).await;
    cluster.agree().await;
    let leader = cluster.leader().await.id();
    let term = cluster.replica(leader).status().term;
    cluster.replica(leader).raft.runtime_config().heartbeat(false);
    let voters: Vec<_> = (1..=3).filter(|node| *node != leader).map(|node| cluster.replica(node)).collect();

    // This copy of the task begins to wait for its turn before the vote, and continues after the leader has ended.
    let mut watching = succession::run(voters[0].raft.clone(), voters[0].parts.clone(), TIMING).boxed();
    assert!(watching.as_mut().now_or_never().is_none());
    // The ID of the leader, which will be stopped, stands in for a successor that does not answer yet.
    let successor = Vote::new(term + 1, leader);
    for voter in &voters {
        let request = VoteRequest {
            vote: successor,
            last_log_id: voter.parts.log.state().last.map(log_id),
            leadership_transfer_from: Some(Vote::new_committed(term, leader)),
        };
        assert!(voter.raft.vote(request).await.unwrap().vote_granted);
    }
    cluster.stop(leader).await;
    let _ = tokio::time::timeout(3 * TIMING.election_max, watching).await;
    assert!(voters.iter().all(|voter| voter.parts.metrics.now().vote == successor));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_hands_over_to_voters_that_have_just_restarted() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    for node in (1..=3).filter(|node| *node != leader.id()) {
        cluster.stop(node).await;
        cluster.boot(node).await;
    }
    cluster.set_election_timeouts(false).await;
    cluster.agree().await;
    let leader = cluster.leader().await;
    leader.wait_for_restarted_voters().await;
    assert!(cluster.running().iter().all(|replica| replica.leases().trust.may_vote() || replica.id() == leader.id()));
    let successor = leader.transfer_to_successor().await.expect("a successor");
    assert_eq!(cluster.leader().await.id(), successor);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_transfer_is_completed_although_its_caller_gives_up() {
    let cluster = Cluster::start(3).await;
    cluster.set_election_timeouts(false).await;
    let leader = cluster.leader().await;
    let follower = cluster.running().into_iter().find(|replica| replica.id() != leader.id()).unwrap();
    leader.wait_for_restarted_voters().await;
    // The transfer must wait for the end of the follower's lease.
    while follower.leases().answer(Instant::now() + PATIENCE, |_| ((), Some(Vec::new()))).await.is_none() {
        tokio::time::sleep(TIMING.heartbeat).await;
    }
    let term = leader.status().term;
    let _ = leader.transfer_leader(follower.id()).now_or_never();
    expect_election(&cluster, term).await;
}
