//! Requests to scripted leaders.

use super::*;
use keelfs_fs::{Command, Ino, Reply, Sequence, SessionId};
use keelfs_protocol::Response;
use keelfs_protocol::scripted::{Act, Scripted, identity, nobody};
use std::collections::BTreeMap;
use std::sync::Arc;
use tokio::time::sleep;

/// The replica of this process. Its node id is 9.
#[derive(Clone)]
struct ScriptedReplica {
    leader: Arc<watch::Sender<Option<NodeId>>>,
    members: BTreeMap<NodeId, SocketAddr>,
    result: Result<Outcome, TryError>,
}

const OWN: NodeId = 9;

impl Proposer for ScriptedReplica {
    async fn propose(&self, _: fs::Request, _: Bytes, _: Option<ClusterTime>) -> Result<Outcome, TryError> {
        self.result.clone()
    }
    async fn read_index(&self, _: LeaderCheck) -> Result<LogIndex, TryError> {
        self.result.clone().map(|_| LogIndex(1))
    }
    fn leader(&self) -> watch::Receiver<Option<NodeId>> {
        self.leader.subscribe()
    }
    fn address(&self, node: NodeId) -> Option<SocketAddr> {
        self.members.get(&node).copied()
    }
}

fn scripted_replica(leader: Option<NodeId>, members: &[(NodeId, SocketAddr)]) -> ScriptedReplica {
    let result = Err(TryError::NotLeader { leader: None });
    ScriptedReplica { leader: Arc::new(watch::Sender::new(leader)), members: members.iter().copied().collect(), result }
}

fn request() -> fs::Request {
    let command = Command::Append { ino: Ino(2), length: 4 };
    let (session, sequence, first_outstanding) = (SessionId(7), Sequence(12), Sequence(11));
    fs::Request { session, sequence, first_outstanding, ..fs::Request::sessionless(command) }
}

async fn propose(replica: &ScriptedReplica, time: Duration) -> Result<Outcome, TryError> {
    let path = LeaderClient::new(identity(OWN), replica.clone());
    path.propose(request(), Bytes::from_static(b"four"), None, Instant::now() + time, pending()).await
}

const LONG: Duration = Duration::from_secs(30);
const SHORT: Duration = Duration::from_millis(300);

#[tokio::test]
async fn the_leader_gets_the_request_as_it_is_and_its_response_comes_back() {
    let elsewhere = TryError::NotLeader { leader: Some((2, ([127, 0, 0, 1], 1).into())) };
    let acts = [Response::Outcome(Ok(Reply::Done)), elsewhere.clone().into(), TryError::Unknown.into()];
    let (address, leader, _guard) = Scripted::start(1, acts.map(Act::Respond)).await;
    let replica = scripted_replica(Some(1), &[(1, address)]);
    assert_eq!(propose(&replica, LONG).await, Ok(Ok(Reply::Done)));
    assert_eq!(propose(&replica, LONG).await, Err(elsewhere));
    assert_eq!(propose(&replica, LONG).await, Err(TryError::Unknown));
    for (received, body) in leader.received.lock().iter() {
        assert!(matches!(received, Request::Propose(propose) if propose.request == request()), "{received:?}");
        assert_eq!(&body[..], b"four");
    }
}

#[tokio::test]
async fn without_a_leader_the_request_waits_and_then_nothing_was_proposed() {
    assert_eq!(propose(&scripted_replica(None, &[]), SHORT).await, Err(TryError::NoMajority));
    let (address, _leader, _guard) = Scripted::start(1, [Act::Respond(Response::Outcome(Ok(Reply::Done)))]).await;
    let replica = scripted_replica(None, &[(1, address)]);
    let proposed = tokio::spawn({
        let replica = replica.clone();
        async move { propose(&replica, LONG).await }
    });
    sleep(SHORT).await;
    replica.leader.send_replace(Some(1));
    assert_eq!(proposed.await.unwrap(), Ok(Ok(Reply::Done)));
}

#[tokio::test]
async fn a_request_that_did_not_arrive_changed_nothing_and_the_outcome_of_others_is_unknown() {
    let (nobody, _reserved) = nobody();
    assert_eq!(propose(&scripted_replica(Some(1), &[(1, nobody)]), SHORT).await, Err(Unavailable::Unreachable.into()));
    let (other, _node, _guard) = Scripted::start(5, []).await;
    assert_eq!(
        propose(&scripted_replica(Some(1), &[(1, other)]), SHORT).await,
        Err(Unavailable::Unreachable.into()),
        "another node answers"
    );
    let (silent, _leader, _guard) = Scripted::start(1, [Act::Hang]).await;
    assert_eq!(propose(&scripted_replica(Some(1), &[(1, silent)]), SHORT).await, Err(TryError::Unknown));
    let (dying, _leader, _guard) = Scripted::start(1, [Act::Die]).await;
    assert_eq!(propose(&scripted_replica(Some(1), &[(1, dying)]), LONG).await, Err(TryError::Unknown));
}

#[tokio::test]
async fn a_paused_leader_is_left_as_soon_as_another_one_leads() {
    let (paused, leader, _guard) = Scripted::start(1, [Act::Hang]).await;
    let replica = scripted_replica(Some(1), &[(1, paused)]);
    let proposed = tokio::spawn({
        let replica = replica.clone();
        async move { propose(&replica, 1000 * LONG).await }
    });
    leader.has_received(1).await;
    replica.leader.send_replace(None);
    replica.leader.send_replace(Some(2));
    assert_eq!(proposed.await.unwrap(), Err(TryError::Unknown));
}

#[tokio::test]
async fn the_failure_of_an_unreachable_leader_waits_for_its_successor() {
    let (nobody, _reserved) = nobody();
    let replica = scripted_replica(Some(1), &[(1, nobody)]);
    let mut proposed = pin!(propose(&replica, LONG));
    tokio::select! {
        biased;
        () = sleep(SHORT) => {}
        early = &mut proposed => panic!("{early:?}"),
    }
    replica.leader.send_replace(Some(2));
    assert!(proposed.await.is_err());
}

#[tokio::test]
async fn a_node_that_is_cut_off_says_whether_it_may_have_proposed_the_command() {
    let (silent, leader, _guard) = Scripted::start(1, [Act::Hang]).await;
    let cases = [
        (scripted_replica(None, &[]), None, TryError::NoMajority),
        (scripted_replica(Some(1), &[(1, silent)]), Some(leader), TryError::Unknown),
    ];
    for (replica, received_by, expected) in cases {
        let cut_off = async {
            match received_by {
                Some(node) => node.has_received(1).await,
                None => sleep(SHORT).await,
            }
        };
        let path = LeaderClient::new(identity(OWN), replica);
        let body = Bytes::from_static(b"four");
        assert_eq!(path.propose(request(), body, None, Instant::now() + 1000 * LONG, cut_off).await, Err(expected));
    }
}

#[tokio::test]
async fn the_replica_of_this_process_is_asked_without_a_connection() {
    let mut replica = scripted_replica(Some(OWN), &[]);
    for result in [Ok(Ok(Reply::Done)), Err(TryError::Unknown), Err(TryError::Stopped { why: "disk".into() })] {
        replica.result = result.clone();
        assert_eq!(propose(&replica, LONG).await, result);
    }
}

#[tokio::test]
async fn a_follower_reads_at_the_index_that_the_leader_confirms() {
    let acts = [TryError::NotLeader { leader: None }.into(), Response::Index(LogIndex(77))];
    let (address, leader, _guard) = Scripted::start(1, acts.map(Act::Respond)).await;
    let path = LeaderClient::new(identity(OWN), scripted_replica(Some(1), &[(1, address)]));
    assert_eq!(path.read_index(LeaderCheck::UnlessTrusted, Instant::now() + LONG).await, Err(TryError::Unknown));
    assert_eq!(path.read_index(LeaderCheck::UnlessTrusted, Instant::now() + LONG).await, Ok(LogIndex(77)));
    assert!(leader.received.lock().iter().all(|(request, _)| matches!(request, Request::ReadIndex(_))));
    assert_eq!(
        path.read_index(LeaderCheck::UnlessTrusted, Instant::now() + SHORT).await,
        Err(TryError::Unknown),
        "the script has ended"
    );
}
