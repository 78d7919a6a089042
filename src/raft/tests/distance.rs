//! Two nodes side by side, and one far away.

use super::*;

/// Moves the follower with the lower id away, and waits until the leader has noticed. Returns the far and the near
/// follower.
async fn move_follower_away(cluster: &Cluster, leader: &Replica) -> (Replica, Replica) {
    let mut followers = cluster.running().into_iter().filter(|replica| replica.id() != leader.id());
    let far = followers.next().unwrap();
    let near = followers.next().unwrap();
    cluster.nodes[far.id() as usize - 1].is_far.store(true, Relaxed);
    let delay = || leader.parts.distances.beyond_majority(far.id(), leader.id(), &leader.parts.voters());
    until("the leader knows the distance", || delay() >= FAR * 3 / 4).await;
    (far, near)
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_leader_hands_over_to_the_near_node() {
    let cluster = Cluster::start(3).await;
    cluster.set_election_timeouts(false).await;
    let leader = cluster.leader().await;
    let (_, near) = move_follower_away(&cluster, &leader).await;
    cluster.agree().await;
    leader.wait_for_restarted_voters().await;
    assert_eq!(leader.transfer_to_successor().await, Some(near.id()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_the_far_node_returns_a_lease_that_it_does_not_use() {
    let mut cluster = Cluster::start(3).await;
    cluster.set_election_timeouts(false).await;
    let leader = cluster.leader().await;
    let (far, near) = move_follower_away(&cluster, &leader).await;
    let read = async |replica: &Replica| {
        let deadline = Instant::now() + PATIENCE;
        while replica.leases().answer(deadline, |_| ((), Some(Vec::new()))).await.is_none() {
            tokio::time::sleep(TIMING.heartbeat).await;
        }
    };

    // Twice, because a node that has returned its lease must get another one.
    for _ in 0..2 {
        read(&near).await;
        read(&far).await;
        let cost_before = far.leases().total_cost();
        for _ in 0..20 {
            cluster.put("file", Bytes::new()).await;
        }
        assert!(!far.leases().holds_lease());
        let cost = far.leases().total_cost() - cost_before;
        assert!(cost < 10 * FAR, "the far node has delayed changes by {cost:?}");
    }
    assert_eq!(near.leases().total_cost(), Duration::ZERO);
    assert_eq!(far.far_readers().node_delay, None);

    // A far node that stays in use reports that.
    let deadline = Instant::now() + PATIENCE;
    while far.far_readers().node_delay.is_none() {
        assert!(Instant::now() < deadline, "the far node reports no delay");
        read(&near).await;
        read(&far).await;
        cluster.put("file", Bytes::new()).await;
    }
    assert_eq!(near.far_readers().node_delay, None);
}
