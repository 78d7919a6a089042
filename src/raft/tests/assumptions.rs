//! What openraft does today without promising it, and leases rely on. `Cargo.toml` lists all such assumptions.
//!
//! If one of these tests fails with a new version of openraft, reads may be stale. They compare only the order of
//! moments, so a slow machine cannot make them fail.

use super::*;
use crate::base::types::AppendRequest;
use openraft::Instant as _;
use openraft::raft::AppendError;

/// A node's vote for itself waits in `save_vote` until no leader is trusted. Meanwhile the node must do nothing.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_answers_nothing_while_a_vote_is_saved() {
    let cluster = Cluster::start(1).await;
    let replica = cluster.leader().await;
    let other_leader = Vote::new_committed(1000, 2);
    let trusted_until = Instant::now() + TIMING.election_max;
    replica.leases().trust.renew_voter_lease(other_leader.leader_id);
    let heartbeat = || AppendRequest { vote: other_leader, prev_log_id: None, entries: vec![], leader_commit: None };
    let own_vote = loop {
        match replica.raft.append_entries(heartbeat()).await.unwrap() {
            Err(AppendError::HigherVote(vote)) => break vote,
            _ => replica.campaign().await,
        }
    };
    assert_eq!(own_vote.leader_id.node_id, 1);
    assert!(Instant::now() >= trusted_until, "openraft has responded before its vote was saved");
}

/// A voter's promise begins when a request arrives. So the leader must count its trust from no later moment.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn openraft_dates_a_quorum_by_the_sending_of_its_requests() {
    let mut cluster = Cluster::start(2).await;
    cluster.set_election_timeouts(false).await;
    let leader = cluster.leader().await;
    let follower = cluster.replica(3 - leader.id());
    let acknowledged = || leader.parts.metrics.now().last_quorum_acked.unwrap().into_inner();
    // Heartbeats and entries take different paths through openraft.
    for by_heartbeats in [true, false] {
        leader.raft.runtime_config().heartbeat(by_heartbeats);
        for _ in 0..5 {
            let before = acknowledged();
            if !by_heartbeats {
                let request = cluster.request(Command::KeepAlive { closed: Vec::new() });
                leader.propose(request, Bytes::new()).await.unwrap().unwrap();
            }
            until("a further round is acknowledged", || acknowledged() > before).await;
            let time = acknowledged();
            // The clock is read before the age is, so a delay makes the result earlier.
            let dated = Instant::now() - time.elapsed();
            let (_, arrived) = follower.leases().trust.last_request().unwrap();
            assert!(dated <= arrived, "a round is dated {:?} after its arrival", dated - arrived);
        }
    }
}
