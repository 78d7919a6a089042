//! Replication, restarts, transfers of snapshots, and votes.

use super::*;
use crate::base::types::{AppendRequest, Entry, LogId};
use openraft::entry::RaftEntry;

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_commit_index_is_ignored_only_if_another_follows_and_nobody_waits() {
    let cluster = Cluster::start(1).await;
    let replica = cluster.leader().await;
    let vote = Vote::new_committed(1, 1);
    let is_ignored = |commit, last: Option<u64>| {
        let id = |index| LogId::new(vote.leader_id, index);
        let entries = last.map(id).map(Entry::new_blank).into_iter().collect();
        replica.may_apply_later(&AppendRequest { vote, prev_log_id: None, entries, leader_commit: Some(id(commit)) })
    };
    assert!(is_ignored(10, Some(11)));
    assert!(!is_ignored(10, None) && !is_ignored(10, Some(10)), "no further commit index would come");
    assert!(!is_ignored(100, Some(101)), "a batch is complete");
    let _waiter = replica.applied();
    assert!(!is_ignored(10, Some(11)));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_retry_gets_no_second_entry() {
    let mut cluster = Cluster::start(3).await;
    cluster.set_election_timeouts(false).await;
    let leader = cluster.leader().await;
    cluster.nodes.iter().for_each(|node| node.is_far.store(true, Relaxed));
    let request = cluster.request(Command::KeepAlive { closed: Vec::new() });
    let last_index = || leader.parts.log.state().last.unwrap().index;
    let before = last_index();

    let attempt = || leader.propose(request.clone(), Bytes::new());
    let first = tokio::spawn({
        let (leader, request) = (leader.clone(), request.clone());
        async move { leader.propose(request, Bytes::new()).await }
    });
    until("the entry is appended", || last_index() > before).await;
    first.abort();
    assert_eq!(attempt().await, Ok(Ok(Reply::Done)));
    assert_eq!(attempt().await, Ok(Ok(Reply::Done)));
    assert_eq!(last_index(), before + 1);

    // Without a majority, the leader cannot know whether the session still lasts.
    for follower in (1..=3).filter(|id| *id != leader.id()) {
        cluster.stop(follower).await;
    }
    until("the leader is no longer trusted", || leader.leases().read_index().is_none()).await;
    let result = tokio::time::timeout(TIMING.election_max, attempt()).await;
    assert!(!matches!(result, Ok(Ok(_))), "{result:?}");
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_that_missed_purged_entries_gets_a_snapshot() {
    let mut cluster = Cluster::start(3).await;
    let early = cluster.put("early", body(1, 200_000)).await;
    cluster.agree().await;

    // The leader dies. The next one has every acknowledged entry.
    let first = cluster.leader().await.status().leader.unwrap();
    cluster.stop(first).await;
    let second = cluster.put("after-failover", body(2, 100)).await;
    assert!(second.version > early.version);

    // The dead node misses more entries than the log keeps: of files that remain, and of deleted ones.
    let mut kept = Vec::new();
    for round in 0..40u8 {
        kept.push((cluster.put(&format!("kept-{round}"), body(round, 50_000)).await.ino, body(round, 50_000)));
        cluster.put("overwritten", body(round, 70_000)).await;
    }
    let survivor = cluster.leader().await;
    let missed = early.version.0 + 2;
    until("the log is purged beyond what the dead node has", || survivor.status().purged > missed).await;

    cluster.boot(first).await;
    cluster.agree().await;
    let back = cluster.replica(first);
    until("it installed a snapshot", || back.status().snapshot > missed).await;
    assert_eq!(read(&back, early.ino).await, body(1, 200_000), "a body that it had before");
    for (ino, body) in &kept {
        assert_eq!(read(&back, *ino).await, *body, "a body that it fetched");
    }

    // A body can be fetched again, unless no file refers to it.
    fetch_body(&back.parts, early.version).await.unwrap();
    assert_eq!(read(&back, early.ino).await, body(1, 200_000), "fetched once more");
    assert!(fetch_body(&back.parts, LogIndex(1)).await.is_err());

    // The installed state survives a restart.
    drop(back);
    cluster.stop(first).await;
    cluster.boot(first).await;
    cluster.put("last", body(9, 10)).await;
    cluster.agree().await;
    for (ino, body) in &kept {
        assert_eq!(read(&cluster.replica(first), *ino).await, *body, "after a restart");
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn all_nodes_stop_and_start_again_without_loss() {
    let mut cluster = Cluster::start(3).await;
    let file = cluster.put("file", body(3, 1 << 20)).await;
    for round in 0..10 {
        cluster.put("file", body(round, 300_000)).await;
    }
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    for id in 1..=3 {
        cluster.boot(id).await;
    }
    cluster.put("another", body(4, 10)).await;
    cluster.agree().await;
    for replica in cluster.running() {
        assert_eq!(read(&replica, file.ino).await, body(9, 300_000));
    }
}

/// openraft reports its metrics under a lock. If a thread reads them while it still holds the previous ones, both may
/// stop forever.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_follower_names_the_leader_while_entries_arrive() {
    let mut cluster = Cluster::start(3).await;
    let leader = cluster.leader().await.status().leader.unwrap();
    let follower = cluster.replica(leader % 3 + 1);
    let (is_over, over) = std::sync::mpsc::channel::<()>();
    std::thread::spawn(move || {
        if over.recv_timeout(PATIENCE) == Err(std::sync::mpsc::RecvTimeoutError::Timeout) {
            // A runtime with a blocked thread never ends, so a panic would not be reported.
            eprintln!("a replica has stopped");
            std::process::abort();
        }
    });
    let asks = Arc::new(AtomicBool::new(true));
    let still_asks = asks.clone();
    let asking = std::thread::spawn(move || {
        while still_asks.load(Relaxed) {
            assert!(matches!(follower.leading(), Err(TryError::NotLeader { .. })));
        }
    });
    for round in 0..100 {
        cluster.put("file", body(round, 10)).await;
    }
    asks.store(false, Relaxed);
    drop(is_over);
    asking.join().unwrap();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn without_a_majority_reads_fail_and_no_other_leader_is_named() {
    let mut cluster = Cluster::start(3).await;
    cluster.put("file", body(1, 10)).await;
    let leader = cluster.leader().await.status().leader.unwrap();
    let follower = leader % 3 + 1;
    let known = *cluster.replica(follower).leader().borrow();
    assert_eq!(known, Some(leader));
    let refused = cluster.replica(follower).read_index().await;
    assert_eq!(refused, Err(TryError::NotLeader { leader: Some((leader, cluster.addresses()[&leader])) }));

    assert!(cluster.replica(leader).hears_leader(PATIENCE) && cluster.replica(follower).hears_leader(PATIENCE));
    for id in (1..=3).filter(|id| *id != leader) {
        cluster.stop(id).await;
    }
    let alone = cluster.replica(leader);
    until("the leader notices that no node responds", || !alone.hears_leader(TIMING.election_max)).await;
    // The leader's promise to itself has ended by now.
    assert_eq!(alone.read_index().await, Err(TryError::NotLeader { leader: None }));
    assert!(!alone.wait_applied(LogIndex(1 << 40), Instant::now() + Duration::from_millis(20)).await);
    assert!(alone.hash_at(*alone.applied().borrow()).is_some());
}

/// Propose the same request to one replica after the other until there is an outcome. On a slow machine the leader may
/// change.
async fn persist(replicas: Vec<Replica>, request: Request, body: Bytes) -> Outcome {
    let deadline = Instant::now() + PATIENCE;
    for replica in replicas.iter().cycle() {
        match replica.propose(request.clone(), body.clone()).await {
            Ok(outcome) => return outcome,
            Err(e) => assert!(Instant::now() < deadline, "{e}"),
        }
        tokio::time::sleep(Duration::from_millis(1)).await;
    }
    panic!("no replicas")
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn concurrent_proposals_are_each_executed_once() {
    let mut cluster = Cluster::start(3).await;
    let (session, first) = (cluster.session, cluster.sequence + 1);
    let proposals = (0..300u64).map(|i| {
        let replicas = cluster.running();
        let request = Request {
            session,
            sequence: Sequence(first + i),
            first_outstanding: Sequence(first),
            credentials: Credentials::default(),
            command: Command::Put {
                parent: Ino::ROOT,
                name: Name::new(format!("file-{i}").as_bytes()).unwrap(),
                expected: Expected::Anything,
                expiry: ExpiryChange::Keep,
                mode: 0o600,
                length: 20_000,
            },
        };
        tokio::spawn(persist(replicas, request, body(i as u8, 20_000)))
    });
    let mut versions = Vec::new();
    for proposal in proposals.collect::<Vec<_>>() {
        match proposal.await.unwrap() {
            Ok(Reply::Attributes(attributes)) => versions.push(attributes.version),
            other => panic!("{other:?}"),
        }
    }
    versions.sort();
    versions.dedup();
    assert_eq!(versions.len(), 300);
    cluster.sequence += 300;
    cluster.agree().await;
}

/// Send the first `steps` messages of a snapshot to a replica, as its leader would. If all are sent, wait for the
/// result.
async fn send_snapshot(to: &Replica, from: NodeId, snapshot: (StoredMeta, Vec<Bytes>), steps: usize) -> Progress {
    let caller = Caller {
        address: ([127, 0, 0, 1], 1).into(),
        node: Some(from),
        start: Start::default(),
        purpose: Purpose::Snapshot,
        key: 0,
        limit: None,
    };
    let (meta, items) = snapshot;
    // The replica adopts the vote only with a complete snapshot, which it never gets here.
    let vote = Vote::new_committed(1000, from).into();
    let mut body = BytesMut::new();
    assert!(items.iter().all(|item| messages::push_item(&mut body, item)));
    let none = Bytes::new;
    let all = [
        messages::message(messages::SNAPSHOT_BEGIN, &SnapshotBegin { transfer: 1, vote, meta }, none()),
        messages::message(messages::SNAPSHOT_ITEMS, &SnapshotItems { transfer: 1, sequence: 0 }, body.freeze()),
        messages::message(messages::SNAPSHOT_END, &1u64, none()),
    ];
    let whole = steps == all.len();
    for message in all.into_iter().take(steps) {
        let answer = to.handle(&caller, message.unwrap()).await;
        assert!(!matches!(messages::header(&answer).unwrap(), Progress::Installed { .. }), "{answer:?}");
    }
    let mut progress = Progress::Working { bodies_fetched: 0 };
    while whole && matches!(progress, Progress::Working { .. }) {
        tokio::time::sleep(Duration::from_millis(5)).await;
        let question = messages::answer(messages::SNAPSHOT_PROGRESS, &1u64);
        progress = messages::header(&to.handle(&caller, question).await).unwrap();
    }
    progress
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn an_install_that_breaks_at_any_step_leaves_the_old_state() {
    let mut cluster = Cluster::start(3).await;
    let early = cluster.put("early", body(7, 100)).await;
    cluster.agree().await;
    let leader = cluster.leader().await.status().leader.unwrap();
    let (lagging, other) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    let old = *cluster.replica(lagging).applied().borrow();
    cluster.stop(lagging).await;
    let mut kept = Vec::new();
    for round in 0..30u8 {
        kept.push((cluster.put(&format!("kept-{round}"), body(round, 150_000)).await.ino, body(round, 150_000)));
    }
    let replica = cluster.leader().await;
    until("the log is purged beyond what the lagging node has", || replica.status().purged > old.0 + 1).await;
    drop(replica);
    cluster.stop(leader).await;
    cluster.stop(other).await;

    // All others are down. The snapshot arrives, but no body can be fetched.
    let log = Log::open(cluster.nodes[leader as usize - 1].directory.path()).unwrap();
    let (meta, reader) = snapshot::open(&log).unwrap().unwrap();
    let items: Vec<Bytes> = reader.map(|item| item.unwrap()).collect();
    drop(log);
    let damaged = [&items[..items.len() - 2], &items[items.len() - 1..]].concat();
    for (items, steps) in [(&items, 1), (&items, 2), (&items, 3), (&damaged, 3)] {
        cluster.boot(lagging).await;
        let replica = cluster.replica(lagging);
        let progress = send_snapshot(&replica, leader, (meta.clone(), items.clone()), steps).await;
        assert_eq!(matches!(progress, Progress::Failed { .. }), steps == 3, "{progress:?}");
        assert_eq!((*replica.applied().borrow(), replica.status().snapshot), (old, 0));
        drop(replica);
        cluster.stop(lagging).await;
    }
    for id in 1..=3 {
        cluster.boot(id).await;
    }
    cluster.agree().await;
    let back = cluster.replica(lagging);
    until("it installed a snapshot", || back.status().snapshot >= meta.last.index).await;
    assert_eq!(read(&back, early.ino).await, body(7, 100));
    for (ino, body) in &kept {
        assert_eq!(read(&back, *ino).await, *body);
    }
}

/// A replica's response to a candidate: the kind of the message, and the text of a refusal.
async fn vote_of(replica: &Replica, candidate: NodeId) -> (u8, String) {
    let question = messages::VoteRequest { vote: Vote::new(1000, candidate).into(), last: None, transfer: false };
    let message = messages::message(messages::VOTE, &question, Bytes::new()).unwrap();
    let (address, start) = (([127, 0, 0, 1], 1).into(), Start::default());
    let answer = replica
        .handle(
            &Caller { address, node: Some(candidate), start, purpose: Purpose::Control, key: 0, limit: None },
            message,
        )
        .await;
    (answer.kind, String::from_utf8_lossy(&answer.header).into_owned())
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_process_that_only_a_minority_has_admitted_does_not_vote() {
    let mut cluster = Cluster::start(3).await;
    cluster.put("file", body(1, 10)).await;
    for id in 1..=3 {
        cluster.stop(id).await;
    }
    cluster.boot(1).await;
    let alone = cluster.replica(1);
    let (kind, words) = vote_of(&alone, 3).await;
    assert!(kind != messages::VOTE && words.contains("has just started"), "{kind}: {words}");
    cluster.boot(2).await;
    let deadline = Instant::now() + PATIENCE;
    while vote_of(&alone, 3).await.0 != messages::VOTE {
        assert!(Instant::now() < deadline, "it does not vote");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn copies_come_from_the_current_members_or_from_the_configured_nodes() {
    let mut cluster = Cluster::start(3).await;
    cluster.put("file", body(1, 10)).await;
    let leader = cluster.leader().await;
    let own = Identity { cluster: cluster_id(), node: Some(leader.id()), start: Start::default(), keys: None };
    let admission = Arc::<AdmissionControl>::default();
    let metrics = SharedMetrics::default();
    let peers = Peers::new(own, cluster.addresses(), admission, metrics.clone());
    let others = || peers.others().into_iter().map(|(node, _)| node).collect::<Vec<_>>();
    let configured: Vec<NodeId> = (1..=3).filter(|node| *node != leader.id()).collect();
    let (removed, stays) = (configured[0], configured[1]);
    assert_eq!(others(), configured);

    metrics.begin(leader.raft.metrics());
    assert_eq!(others(), configured);
    let address = ports::free_address();
    let joins = MemberChange::Add { address, name: String::new(), becomes: TargetRole::Learner };
    assert_eq!(leader.change_members(joins).await, Ok(MemberChanged::Added(4)));
    leader.change_members(MemberChange::Remove { node: removed }).await.unwrap();
    peers.link(removed, cluster.addresses()[&removed], Purpose::Snapshot);
    assert_eq!(others(), [stays, 4]);
    assert_eq!(peers.others()[1].1, address);
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn even_a_single_voter_leaves_by_joint_consensus() {
    let cluster = Cluster::start(3).await;
    let leader = cluster.leader().await;
    leader.change_members(MemberChange::Remove { node: leader.id() % 3 + 1 }).await.unwrap();
    let stored = leader.parts.log.entries(0, leader.state().applied().0 + 1, usize::MAX, false).unwrap();
    let sets_of_voters = |entry| match crate::base::payload::from_stored(entry).unwrap().payload {
        openraft::EntryPayload::Membership(membership) => Some(membership.get_joint_config().len()),
        _ => None,
    };
    assert_eq!(stored.into_iter().filter_map(sets_of_voters).collect::<Vec<_>>(), [1, 2, 1]);
}
