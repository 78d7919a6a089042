//! Replicas over real sockets, and over real files or simulated disks.

use super::base::errors::{Endings, TryError};
use super::base::payload::StoredMeta;
use super::base::published::Published;
use super::base::types::{Reports, Vote};
use super::base::views::Views;
use super::leases::{Leases, Trust};
use super::members::admission::AdmissionControl;
use super::members::disks::Disks;
use super::members::downtime::Downtime;
use super::parts::Parts;
use super::peers::Peers;
use super::peers::messages::{self, Progress, SnapshotBegin, SnapshotItems};
use super::repair::bodies::fetch_body;
use super::storage::snapshot;
use super::*;
use crate::fs::{Answer, Attributes, State};
use crate::fs::{
    Command, Content, Credentials, Expected, ExpiryChange, Ino, LogIndex, Name, Outcome, Piece, Query, Reply, Request,
    Sequence, SessionId,
};
use crate::limits::SEGMENT_BYTES;
use crate::log::disk::simulated::SimulatedDisk;
use crate::log::disk::{Disk, RealDisk};
use crate::log::{Log, Options};
use crate::net::{AdmissionCheck, Caller, Handler, Identity, Message, NodeId, Purpose, Rejection, Server, Start};
use bytes::{Bytes, BytesMut};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

mod bodies;
mod downtime;
mod formats;
mod install;
mod rot;
mod space;
mod succession;
mod suite;
mod views;

/// Open a log as a node does: missing entries come from the other nodes.
async fn open_log(
    own: &Identity,
    disk: Arc<dyn Disk>,
    options: Options,
    members: &BTreeMap<NodeId, SocketAddr>,
) -> Result<Log, crate::log::StorageError> {
    let (own, members) = (own.clone(), members.clone());
    let open = move || Log::open_with_peers_on(disk, options, &|range| supply(&own, &members, range));
    tokio::task::spawn_blocking(open).await.unwrap()
}

/// The parts of a replica that has no peers.
fn parts_alone(log: &Log) -> Arc<Parts> {
    let (start, members) = (Start::default(), BTreeMap::<NodeId, SocketAddr>::new());
    let own = Identity { cluster: uuid::Uuid::from_u128(1), node: Some(1), start, keys: None };
    let (reports, admission) = (Reports::default(), Arc::<AdmissionControl>::default());
    let published = Arc::new(Published::new(State::new()));
    let trust = Trust::new(Duration::ZERO, None, reports.clone());
    Arc::new(Parts {
        appended: tokio::sync::watch::Sender::new(0),
        own: 1,
        log: log.clone(),
        peers: Arc::new(Peers::new(own, members, admission.clone(), reports.clone())),
        admission,
        reports,
        leases: Leases::new(trust, published.clone(), None),
        disks: Arc::new(Disks::new(1, log.clone())),
        downtime: Downtime::new(log.clone(), published.clone()),
        views: Views::new(published.clone()),
        published,
        space: Arc::default(),
        endings: Endings::default(),
        stop: CancellationToken::new(),
    })
}

/// One node of the test cluster. Its directory and address remain when its process ends.
struct Node {
    id: NodeId,
    directory: TempDir,
    /// The disk of its log, if that is not in the directory.
    disk: Option<SimulatedDisk>,
    address: SocketAddr,
    /// It refuses the messages that the first release does not know.
    is_old: Arc<AtomicBool>,
    running: Option<Running>,
}

struct Running {
    replica: Replica,
    server: tokio::task::JoinHandle<()>,
    stop: CancellationToken,
}

struct Serve(Replica, Arc<AtomicBool>);

impl Handler for Serve {
    fn handle(&self, from: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        let kind = message.kind;
        let is_unknown = kind >= messages::FORMAT_READ && self.1.load(Relaxed);
        let handled = self.0.handle(from, message);
        async move {
            if is_unknown { Message::refused(format!("raft has no message of kind {kind}")) } else { handled.await }
        }
    }

    fn admit(&self, node: NodeId, start: &Start) -> Result<(), Rejection> {
        self.0.admission().admit(node, start)
    }
}

struct Cluster {
    nodes: Vec<Node>,
    segment_bytes: u64,
    incarnation: u64,
    session: SessionId,
    sequence: u64,
}

const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_millis(500),
    election_max: Duration::from_millis(1000),
};
/// A snapshot every few entries.
const TUNING: Tuning = Tuning {
    snapshot_after_bytes: 256 << 10,
    keep_entries: 8,
    keep_bytes: 64 << 10,
    keep_entries_min: 2,
    scrub_bytes_per_second: 0,
};
/// A test that waits so long has failed.
const PATIENCE: Duration = Duration::from_secs(60);

impl Cluster {
    async fn start(count: u64) -> Cluster {
        Cluster::start_with((0..count).map(|_| None).collect(), SEGMENT_BYTES, false).await
    }

    /// As after an upgrade: the state still has the oldest format, which has no leases.
    async fn start_upgraded(count: u64) -> Cluster {
        Cluster::start_with((0..count).map(|_| None).collect(), SEGMENT_BYTES, true).await
    }

    async fn start_on(disks: Vec<SimulatedDisk>, segment_bytes: u64) -> Cluster {
        Cluster::start_with(disks.into_iter().map(Some).collect(), segment_bytes, false).await
    }

    async fn start_with(disks: Vec<Option<SimulatedDisk>>, segment_bytes: u64, are_old: bool) -> Cluster {
        let (mut nodes, count) = (Vec::new(), disks.len() as u64);
        for (id, disk) in (1..).zip(disks) {
            // Bound once to find a free port, and again at each start of the node.
            let address = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
            nodes.push(Node {
                id,
                directory: tempfile::tempdir().unwrap(),
                disk,
                address,
                is_old: Arc::new(are_old.into()),
                running: None,
            });
        }
        let mut cluster = Cluster { nodes, segment_bytes, incarnation: 0, session: SessionId(0), sequence: 0 };
        for id in 1..=count {
            cluster.boot(id).await;
        }
        cluster.replica(1).initialize(cluster.addresses()).await.unwrap();
        let opened = cluster.propose(Command::OpenSession { label: "test".into() }, Bytes::new()).await;
        let Ok(Reply::Session(session)) = opened else { panic!("{opened:?}") };
        cluster.session = session;
        cluster.nodes.iter().for_each(|node| node.is_old.store(false, Relaxed));
        cluster
    }

    fn addresses(&self) -> BTreeMap<NodeId, SocketAddr> {
        self.nodes.iter().map(|node| (node.id, node.address)).collect()
    }

    async fn boot(&mut self, id: NodeId) {
        self.incarnation += 1;
        let addresses = self.addresses();
        let node = &mut self.nodes[id as usize - 1];
        let disk: Arc<dyn Disk> = match &node.disk {
            Some(disk) => Arc::new(disk.clone()),
            None => Arc::new(RealDisk::open(node.directory.path()).unwrap()),
        };
        let options = Options { segment_bytes: self.segment_bytes, ..Options::default() };
        let start = Start { incarnation: self.incarnation, log_end: u64::MAX, ..Start::default() };
        let asks = Identity { cluster: uuid::Uuid::from_u128(1), node: Some(id), start, keys: None };
        let log = open_log(&asks, disk, options, &addresses).await.unwrap();
        let log_end = log.state().last.map_or(0, |id| id.index);
        let own = Identity { start: Start { run: self.incarnation, log_end, ..start }, ..asks };
        let replica = Replica::start_tuned(own.clone(), log, addresses, TIMING, TUNING).await.unwrap();
        let stop = CancellationToken::new();
        let listener = TcpListener::bind(node.address).await.unwrap();
        let server = tokio::spawn(Server::run(
            listener,
            own,
            Arc::new(Serve(replica.clone(), node.is_old.clone())),
            stop.clone(),
        ));
        node.running = Some(Running { replica, server, stop });
    }

    async fn stop(&mut self, id: NodeId) {
        let Running { replica, server, stop } = self.nodes[id as usize - 1].running.take().unwrap();
        stop.cancel();
        server.await.unwrap();
        replica.shutdown().await;
    }

    fn replica(&self, id: NodeId) -> Replica {
        self.nodes[id as usize - 1].running.as_ref().unwrap().replica.clone()
    }

    fn running(&self) -> Vec<Replica> {
        self.nodes.iter().filter_map(|node| Some(node.running.as_ref()?.replica.clone())).collect()
    }

    /// Wait for a leader.
    async fn leader(&self) -> Replica {
        let deadline = Instant::now() + PATIENCE;
        while Instant::now() < deadline {
            for replica in self.running() {
                // Not by its lease: the responses also tell the leader how much space the others have now.
                if replica.status().role == "leader" && replica.confirmed_index().await.is_ok() {
                    return replica;
                }
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        panic!("no leader");
    }

    /// The next request of the session.
    fn request(&mut self, command: Command) -> Request {
        self.sequence += 1;
        let sequence = Sequence(self.sequence);
        let (session, credentials) = (self.session, Credentials::default());
        Request { session, sequence, first_outstanding: sequence, credentials, command }
    }

    /// Submit as `volume` does: the same request until there is an outcome.
    async fn propose(&mut self, command: Command, body: Bytes) -> Outcome {
        let request = self.request(command);
        loop {
            match self.leader().await.propose(request.clone(), body.clone()).await {
                Ok(outcome) => return outcome,
                Err(TryError::NotLeader { .. } | TryError::Unknown) => {}
                Err(stopped) => panic!("{stopped}"),
            }
        }
    }

    async fn put(&mut self, name: &str, body: Bytes) -> Attributes {
        let command = Command::Put {
            parent: Ino::ROOT,
            name: Name::new(name.as_bytes()).unwrap(),
            expected: Expected::Anything,
            expiry: ExpiryChange::Keep,
            mode: 0o644,
            length: body.len() as u32,
        };
        match self.propose(command, body).await {
            Ok(Reply::Attributes(attributes)) => attributes,
            other => panic!("{other:?}"),
        }
    }

    /// Wait until all running nodes have applied the leader's entries, and compare their hashes.
    async fn agree(&self) {
        let index = self.leader().await.read_index().await.unwrap();
        let mut hashes = Vec::new();
        for replica in self.running() {
            assert!(replica.wait_applied(index, Instant::now() + PATIENCE).await, "{:?}", replica.status());
            hashes.push(replica.hash_at(index).expect("recent"));
            replica.state().check().unwrap();
        }
        assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "hashes at {index:?}: {hashes:?}");
    }
}

/// The content of a file, from one replica's state and log.
async fn read(replica: &Replica, ino: Ino) -> Vec<u8> {
    let state = replica.state();
    let Ok(Answer::Content(Content { pieces, .. })) =
        state.answer(&Query::Content { ino, offset: 0, length: u64::MAX >> 1 })
    else {
        panic!("no content")
    };
    let mut bytes = Vec::new();
    for piece in pieces {
        match piece {
            Piece::Hole { length } => bytes.resize(bytes.len() + length as usize, 0),
            Piece::Body { index, offset, length } => {
                bytes.extend_from_slice(&replica.read_body(index, offset, length).await.unwrap());
            }
        }
    }
    bytes
}

fn body(seed: u8, length: usize) -> Bytes {
    (0..length).map(|i| seed.wrapping_add((i / 7) as u8)).collect()
}

async fn until(what: &str, mut holds: impl FnMut() -> bool) {
    let deadline = Instant::now() + PATIENCE;
    while !holds() {
        assert!(Instant::now() < deadline, "timeout: {what}");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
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
    cluster.stop(first).await;
    drop(back);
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
    let mut cluster = Cluster::start_upgraded(3).await;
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
    assert_eq!(alone.read_index().await, Err(TryError::NotLeader { leader: None }));
    until("the leader notices that no node responds", || !alone.hears_leader(TIMING.election_max)).await;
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
    let own =
        Identity { cluster: uuid::Uuid::from_u128(1), node: Some(leader.id()), start: Start::default(), keys: None };
    let admission = Arc::<AdmissionControl>::default();
    let reports = Reports::default();
    let peers = Peers::new(own, cluster.addresses(), admission, reports.clone());
    let others = || peers.others().into_iter().map(|(node, _)| node).collect::<Vec<_>>();
    let configured: Vec<NodeId> = (1..=3).filter(|node| *node != leader.id()).collect();
    let (removed, stays) = (configured[0], configured[1]);
    assert_eq!(others(), configured);

    reports.begin(leader.raft.metrics());
    assert_eq!(others(), configured);
    let address = TcpListener::bind("127.0.0.1:0").await.unwrap().local_addr().unwrap();
    let joins = MemberChange::Add { address, name: String::new(), becomes: TargetRole::Learner };
    assert_eq!(leader.change_members(joins).await, Ok(MemberChanged::Added(4)));
    leader.change_members(MemberChange::Remove { node: removed }).await.unwrap();
    peers.link(removed, cluster.addresses()[&removed], Purpose::Snapshot);
    assert_eq!(others(), [stays, 4]);
    assert_eq!(peers.others()[1].1, address);
}
