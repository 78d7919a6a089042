//! Replicas over real sockets, and over real files or simulated disks.

use super::base::errors::FirstFailure;
use super::base::payload::StoredMeta;
use super::base::published::Published;
use super::base::types::{SharedMetrics, Vote};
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
use bytes::{Bytes, BytesMut};
use keelfs_base::limits::SEGMENT_BYTES;
use keelfs_fs::{Answer, Attributes, State};
use keelfs_fs::{
    Command, Content, Credentials, Expected, ExpiryChange, Ino, LogIndex, Name, Outcome, Piece, Query, Reply, Request,
    Sequence, SessionId,
};
use keelfs_log::disk::simulated::SimulatedDisk;
use keelfs_log::disk::{Disk, RealDisk};
use keelfs_log::{Log, Options};
use keelfs_net::{AdmissionCheck, Caller, Handler, Identity, Message, NodeId, Purpose, Rejection, Server, Start};
use std::collections::BTreeMap;
use std::net::SocketAddr;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering::Relaxed};
use std::sync::{Arc, Weak};
use std::time::{Duration, Instant};
use tempfile::TempDir;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;

mod assumptions;
mod bodies;
mod distance;
mod downtime;
mod formats;
mod install;
mod recovery;
mod replication;
mod rot;
mod space;
mod succession;
mod suite;
mod upkeep;
mod views;

/// Each test has its own id, so the handshake refuses the nodes of other tests.
fn cluster_id() -> uuid::Uuid {
    thread_local!(static ID: uuid::Uuid = uuid::Uuid::new_v4());
    ID.with(|id| *id)
}

/// Open a log as a node does: missing entries come from the other nodes.
async fn open_log(
    own: &Identity,
    disk: Arc<dyn Disk>,
    options: Options,
    members: &BTreeMap<NodeId, SocketAddr>,
) -> Result<Log, keelfs_log::StorageError> {
    let (own, members) = (own.clone(), members.clone());
    let open = move || Log::open_with_peers_on(disk, options, &|range| supply(&own, &members, range));
    tokio::task::spawn_blocking(open).await.unwrap()
}

/// The parts of a replica that has no peers.
fn parts_alone(log: &Log) -> Arc<Parts> {
    let (start, members) = (Start::default(), BTreeMap::<NodeId, SocketAddr>::new());
    let own = Identity { cluster: cluster_id(), node: Some(1), start, keys: None };
    let (metrics, admission) = (SharedMetrics::default(), Arc::<AdmissionControl>::default());
    let published = Arc::new(Published::new(State::new()));
    let trust = Trust::new(Duration::ZERO, None, metrics.clone());
    Arc::new(Parts {
        syncs: Arc::default(),
        giving_way: crate::base::giving_way::GivingWay::new(TIMING),
        retention: crate::members::retention::Retention::new(1),
        appended: tokio::sync::watch::Sender::new(0),
        own: 1,
        log: log.clone(),
        peers: Arc::new(Peers::new(own, members, admission.clone(), metrics.clone())),
        admission,
        metrics,
        leases: Leases::new(trust, published.clone(), None),
        disks: Arc::new(Disks::new(1, log.clone())),
        catching_up: Default::default(),
        recent_commits: Default::default(),
        connectivity: Default::default(),
        distances: Default::default(),
        downtime: Downtime::new(log.clone(), published.clone()),
        views: Views::new(published.clone()),
        published,
        space: Arc::default(),
        failure: FirstFailure::default(),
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
    /// It reads no format above the floor.
    is_old: Arc<AtomicBool>,
    /// Its responses arrive [`FAR`] later.
    is_far: Arc<AtomicBool>,
    running: Option<Running>,
}

impl Node {
    fn new(id: NodeId, disk: Option<SimulatedDisk>, is_old: bool) -> Node {
        let (directory, address) = (tempfile::tempdir().unwrap(), ports::free_address());
        Node { id, directory, disk, address, is_old: Arc::new(is_old.into()), is_far: Arc::default(), running: None }
    }
}

struct Running {
    replica: Replica,
    server: tokio::task::JoinHandle<()>,
    stop: CancellationToken,
    disk: Weak<dyn Disk>,
}

struct Serve {
    replica: Replica,
    is_old: Arc<AtomicBool>,
    is_far: Arc<AtomicBool>,
}

impl Handler for Serve {
    fn handle(&self, from: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        let reads_only_floor = message.kind == messages::FORMAT_READ && self.is_old.load(Relaxed);
        let is_far = self.is_far.load(Relaxed);
        let handled = self.replica.handle(from, message);
        async move {
            if reads_only_floor {
                return messages::message(messages::FORMAT_READ, &keelfs_fs::FORMAT_FLOOR, Bytes::new()).unwrap();
            }
            let response = handled.await;
            if is_far {
                tokio::time::sleep(FAR).await;
            }
            response
        }
    }

    fn admit(&self, node: NodeId, start: &Start) -> Result<(), Rejection> {
        self.replica.admission().admit(node, start)
    }
}

struct Cluster {
    nodes: Vec<Node>,
    segment_bytes: u64,
    tuning: Tuning,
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
/// The round trip to a far node.
const FAR: Duration = Duration::from_millis(80);
/// A test that waits so long has failed.
const PATIENCE: Duration = Duration::from_secs(60);

impl Cluster {
    async fn start(count: u64) -> Cluster {
        Cluster::start_with((0..count).map(|_| None).collect(), SEGMENT_BYTES, false).await
    }

    /// As after an upgrade: the state still has the format of the last release.
    async fn start_upgraded(count: u64) -> Cluster {
        Cluster::start_with((0..count).map(|_| None).collect(), SEGMENT_BYTES, true).await
    }

    async fn start_on(disks: Vec<SimulatedDisk>, segment_bytes: u64) -> Cluster {
        Cluster::start_with(disks.into_iter().map(Some).collect(), segment_bytes, false).await
    }

    async fn start_with(disks: Vec<Option<SimulatedDisk>>, segment_bytes: u64, are_old: bool) -> Cluster {
        let count = disks.len() as u64;
        let nodes = (1..).zip(disks).map(|(id, disk)| Node::new(id, disk, are_old)).collect();
        let mut cluster =
            Cluster { nodes, segment_bytes, tuning: TUNING, incarnation: 0, session: SessionId(0), sequence: 0 };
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
        let asks = Identity { cluster: cluster_id(), node: Some(id), start, keys: None };
        let log = open_log(&asks, disk.clone(), options, &addresses).await.unwrap();
        let log_end = log.state().last.map_or(0, |id| id.index);
        let own = Identity { start: Start { run: self.incarnation, log_end, ..start }, ..asks };
        let replica = Replica::start_tuned(own.clone(), log, addresses, TIMING, self.tuning).await.unwrap();
        let stop = CancellationToken::new();
        let listener = TcpListener::bind(node.address).await.unwrap();
        let server = tokio::spawn(Server::run(
            listener,
            own,
            Arc::new(Serve { replica: replica.clone(), is_old: node.is_old.clone(), is_far: node.is_far.clone() }),
            stop.clone(),
        ));
        node.running = Some(Running { replica, server, stop, disk: Arc::downgrade(&disk) });
    }

    /// As when a process ends, nothing writes to the node's disk afterwards. The test must hold no clone of the
    /// replica.
    async fn stop(&mut self, id: NodeId) {
        let Running { replica, server, stop, disk } = self.nodes[id as usize - 1].running.take().unwrap();
        stop.cancel();
        server.await.unwrap();
        replica.shutdown().await;
        drop(replica);
        until("the stopped node has closed its log", || disk.strong_count() == 0).await;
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

    async fn set_election_timeouts(&self, are_on: bool) {
        for replica in self.running() {
            replica.admission().admitted().await;
            // The admission switches them on.
            tokio::time::sleep(TIMING.heartbeat).await;
            replica.raft.runtime_config().elect(are_on);
        }
    }

    /// The next request of the session.
    fn request(&mut self, command: Command) -> Request {
        self.sequence += 1;
        let sequence = Sequence(self.sequence);
        let (session, credentials) = (self.session, Credentials::default());
        Request { session, sequence, first_outstanding: sequence, credentials, command }
    }

    /// Submit as `proxy` does: the same request until there is an outcome.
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

#[cfg(test)]
mod ports {
    include!("../../../tests/common/ports.rs");
}
