//! Fetching bodies from a peer that has them, and from one that breaks the connection.

use super::*;
use crate::base::blocking::durable;
use crate::members::retention::Retention;
use crate::peers::messages::{FETCH_BODIES, FetchedBody};
use crate::repair::bodies::{FetchReason, Fetcher};
use keelfs_log::{Body, EntryId, Threading};
use parking_lot::Mutex;

const SEGMENT_BYTES: u64 = 1 << 20;

/// A peer that cannot read the first requested body, and then no longer responds.
#[derive(Default)]
struct BreaksOff {
    asked: Mutex<bool>,
}

impl Handler for BreaksOff {
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        let first = !std::mem::replace(&mut *self.asked.lock(), true);
        let indexes: Vec<u64> = messages::header(&message).unwrap();
        assert!(message.kind == FETCH_BODIES && indexes.len() > 1);
        let answer = vec![FetchedBody::Unreadable { why: "rot".into() }];
        std::future::ready(if first { messages::answer(FETCH_BODIES, &answer) } else { Message::refused("no more") })
    }

    fn admit(&self, _: NodeId, _: &Start) -> Result<(), Rejection> {
        Ok(())
    }
}

/// Start this peer. Returns its address.
async fn serve_breaking_off(stop: CancellationToken) -> SocketAddr {
    let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
    let address = listener.local_addr().unwrap();
    tokio::spawn(Server::run(listener, identity(7), Arc::new(BreaksOff::default()), stop));
    address
}

fn identity(node: NodeId) -> Identity {
    let start = Start { incarnation: 1000, run: 1000, ..Start::default() };
    Identity { cluster: cluster_id(), node: Some(node), start, keys: None }
}

/// The fetcher of node 2, which is not a member.
fn fetcher(log: &Log, sources: Vec<(NodeId, SocketAddr)>) -> Fetcher {
    let (members, admission) = (BTreeMap::<NodeId, SocketAddr>::new(), Arc::<AdmissionControl>::default());
    let peers = Arc::new(Peers::new(identity(2), members, admission, SharedMetrics::default()));
    Fetcher { log: log.clone(), peers, sources, reason: FetchReason::Snapshot }
}

fn open(disk: &SimulatedDisk) -> Log {
    let options = Options { segment_bytes: SEGMENT_BYTES, cache_bytes: 0, seed: 1, threading: Threading::Own };
    Log::open_on(Arc::new(disk.clone()), options).unwrap()
}

/// One node with some small files; its address, its state, and the indexes of the bodies.
async fn with_files() -> (Cluster, (NodeId, SocketAddr), Arc<State>, Vec<u64>) {
    let mut cluster = Cluster::start(1).await;
    for round in 0..20u8 {
        cluster.put(&format!("file-{round}"), body(round, 3000)).await;
    }
    let (state, source) = (cluster.replica(1).state(), (1, cluster.nodes[0].address));
    let live: Vec<u64> = state.live_bodies(LogIndex(0)).map(|index| index.0).collect();
    assert_eq!(live.len(), 20);
    (cluster, source, state, live)
}

fn lacks(log: &Log, live: &[u64]) -> usize {
    live.iter().filter(|index| !log.has_body(**index)).count()
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn fetched_bodies_are_stored() {
    let (_cluster, source, state, live) = with_files().await;

    // The disk has no space. The error says so, although another peer could be asked.
    let disk = SimulatedDisk::new();
    disk.set_capacity(Some(SEGMENT_BYTES + (64 << 10)));
    let log = open(&disk);
    let mut on_full = fetcher(&log, vec![source, source]);
    let why = on_full
        .fetch_missing(&state, &Retention::new(2), LogIndex(0), 0..0, |_| ())
        .await
        .expect_err("there is no space")
        .to_string();
    assert!(why.contains("disk is full"), "{why}");
    assert_eq!(lacks(&log, &live), 20);
    disk.set_capacity(None);
    on_full.fetch_missing(&state, &Retention::new(2), LogIndex(0), 0..0, |_| ()).await.unwrap();
    assert_eq!(lacks(&log, &live), 0);

    // The first peer cannot read a body and then disconnects. The next one is asked for that body too.
    let stop = CancellationToken::new();
    let log = open(&SimulatedDisk::new());
    let sources = vec![(7, serve_breaking_off(stop.clone()).await), source];
    fetcher(&log, sources).fetch_missing(&state, &Retention::new(2), LogIndex(0), 0..0, |_| ()).await.unwrap();
    assert_eq!(lacks(&log, &live), 0);
    stop.cancel();
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn only_bodies_of_uncertain_entries_are_fetched_again() {
    let (_cluster, source, state, live) = with_files().await;
    let doubtful = 0..u64::MAX;
    let log = open(&SimulatedDisk::new());
    fetcher(&log, vec![source])
        .fetch_missing(&state, &Retention::new(2), LogIndex(0), doubtful.clone(), |_| ())
        .await
        .unwrap();
    assert!(
        fetcher(&log, Vec::new())
            .fetch_missing(&state, &Retention::new(2), LogIndex(0), doubtful.clone(), |_| ())
            .await
            .is_ok()
    );

    let log = open(&SimulatedDisk::new());
    let entry = |index| keelfs_log::Entry {
        id: EntryId { term: 9, node: 9, index },
        command: Bytes::from_static(b"command"),
        body: Body::Bytes(Bytes::from_static(b"of a leader that was deposed")),
    };
    durable(|done| log.append((0..=*live.last().unwrap()).map(entry).collect(), done)).await.unwrap();
    assert_eq!(lacks(&log, &live), 0);
    assert!(
        fetcher(&log, Vec::new())
            .fetch_missing(&state, &Retention::new(2), LogIndex(0), doubtful, |_| ())
            .await
            .is_err()
    );
}
