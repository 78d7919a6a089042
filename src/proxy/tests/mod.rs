//! Proxies over real connections to nodes with the real state machine and without Raft: responses are lost, requests
//! are delayed, and sessions end.

use super::*;
use bytes::BytesMut;
use keelfs_base::limits::SESSION_TTL_NS;
use keelfs_fs::LogIndex;
use keelfs_fs::{
    Answer, AttributeChanges, ClusterTime, LockMode, NewNode, Piece, Query, Refusal, Reply, Request, Sequence, Stamp,
    State, Timestamp,
};
use keelfs_net::{Caller, Handler, Identity, Message, Server as NetServer};
use keelfs_protocol::scripted::nobody;
use keelfs_protocol::{
    FileRange, GetOrphans, READ_BYTES_MAX, ReadFile, Request as ToNode, Response, Roster, RunQuery, Submit, Submitted,
};
use parking_lot::Mutex;
use std::collections::BTreeMap;
use std::net::SocketAddr;
use tokio::net::TcpListener;
use tokio_util::sync::{CancellationToken, DropGuard};

/// What happens to the next command.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Fate {
    /// It is applied, but its reply is lost.
    Unknown,
    /// It is lost before it is applied.
    NotProposed,
    /// It is kept, and its sender gets no response.
    Held,
}

/// A cluster with one state. It applies each command at once.
#[derive(Clone)]
struct Cluster {
    inner: Arc<Mutex<Inner>>,
}

struct Inner {
    state: State,
    bodies: BTreeMap<LogIndex, Bytes>,
    cluster_time: ClusterTime,
    fates: Vec<Fate>,
    held: Vec<(Request, Bytes)>,
    /// Queries for orphans get no response.
    orphans_hang: bool,
}

impl Cluster {
    fn new() -> Cluster {
        let (bodies, fates, held, orphans_hang) = Default::default();
        let inner = Inner { state: State::new(), bodies, cluster_time: ClusterTime(1), fates, held, orphans_hang };
        Cluster { inner: Arc::new(Mutex::new(inner)) }
    }

    /// What happens to the next commands, in order.
    fn fates(&self, fates: &[Fate]) {
        self.inner.lock().fates = fates.iter().rev().copied().collect();
    }

    fn apply(&self, request: &Request, body: &Bytes) -> keelfs_fs::Outcome {
        self.inner.lock().apply(request, body)
    }

    fn submit(&self, request: Request, body: Bytes) -> Option<Submitted> {
        let fate = self.inner.lock().fates.pop();
        match fate {
            None => Some(Submitted::Outcome { outcome: self.apply(&request, &body), uncertain: false }),
            Some(Fate::Unknown) => {
                let _ = self.apply(&request, &body);
                Some(Submitted::Unknown)
            }
            Some(Fate::NotProposed) => Some(Submitted::NotProposed),
            Some(Fate::Held) => {
                self.inner.lock().held.push((request, body));
                None
            }
        }
    }

    fn read(&self, ino: Ino, offset: u64, length: u32) -> (Response, Bytes) {
        let inner = self.inner.lock();
        let length = length.min(READ_BYTES_MAX).into();
        let content = match inner.state.answer(&Query::Content { ino, offset, length }) {
            Ok(Answer::Content(content)) => content,
            Ok(other) => panic!("{other:?}"),
            Err(refusal) => return (Response::Contents(Err(refusal)), Bytes::new()),
        };
        let mut bytes = BytesMut::new();
        for piece in content.pieces {
            match piece {
                Piece::Hole { length } => bytes.resize(bytes.len() + length as usize, 0),
                Piece::Body { index, offset, length } => {
                    bytes.extend_from_slice(&inner.bodies[&index][offset as usize..][..length as usize]);
                }
            }
        }
        (Response::Contents(Ok(Head { version: content.version, size: content.size })), bytes.freeze())
    }

    /// End every session, as if it had expired.
    fn end_sessions(&self) {
        let due = {
            let mut inner = self.inner.lock();
            inner.cluster_time.0 += 2 * SESSION_TTL_NS;
            inner.state.due(inner.cluster_time).collect::<Vec<_>>()
        };
        for command in due {
            self.apply(&Request::sessionless(command), &Bytes::new()).unwrap();
        }
    }

    async fn serve(&self) -> (SocketAddr, DropGuard) {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let address = listener.local_addr().unwrap();
        let own = Identity { cluster: uuid::Uuid::from_u128(1), node: Some(1), start: Default::default(), keys: None };
        let stop = CancellationToken::new();
        tokio::spawn(NetServer::run(listener, own, Arc::new(self.clone()), stop.clone()));
        (address, stop.drop_guard())
    }
}

impl Inner {
    fn apply(&mut self, request: &Request, body: &Bytes) -> keelfs_fs::Outcome {
        let index = LogIndex(self.state.applied().0 + 1);
        self.cluster_time.0 += 1;
        let stamp = Stamp { index, cluster: self.cluster_time, wall: Timestamp { seconds: index.0 as i64, nanos: 0 } };
        self.bodies.insert(index, body.clone());
        self.state.apply(stamp, request, body.len() as u64)
    }

    /// Create and delete files in a session that then ends, before any client can ask.
    fn make_orphans(&mut self, count: usize) {
        let opened = self.apply(&Request::sessionless(Command::OpenSession { label: String::new() }), &Bytes::new());
        let Ok(Reply::Session(session)) = opened else { panic!("{opened:?}") };
        let unlink = Command::Unlink { parent: Ino::ROOT, name: name("f"), expected: None };
        let churn = std::iter::repeat_n([make(), unlink], count).flatten().chain([Command::CloseSession]);
        for (sequence, command) in (1..).map(Sequence).zip(churn) {
            let credentials = Credentials::default();
            let request = Request { session, sequence, first_outstanding: sequence, credentials, command };
            self.apply(&request, &Bytes::new()).unwrap();
        }
    }
}

impl Handler for Cluster {
    fn handle(&self, _: &Caller, message: Message) -> impl Future<Output = Message> + Send + 'static {
        let response = match ToNode::from_message(&message).unwrap() {
            ToNode::Submit(Submit { request, .. }) => {
                self.submit(request, message.body).map(|submitted| (Response::Submitted(submitted), Bytes::new()))
            }
            ToNode::RunQuery(RunQuery { query, .. }) => {
                Some((Response::Answer(self.inner.lock().state.answer(&query)), Bytes::new()))
            }
            ToNode::ReadFile(ReadFile { range: FileRange { ino, offset, length }, .. }) => {
                Some(self.read(ino, offset, length))
            }
            ToNode::GetOrphans(_) if self.inner.lock().orphans_hang => None,
            ToNode::GetOrphans(GetOrphans { session, after }) => {
                Some((Response::Orphans(self.inner.lock().state.orphans_of(session, after, 100)), Bytes::new()))
            }
            ToNode::GetRoster(_) => {
                let nobody = Roster { leader: None, changing: false, nodes: BTreeMap::new() };
                Some((Response::Roster(Box::new(nobody)), Bytes::new()))
            }
            other => panic!("{other:?}"),
        };
        async move {
            match response {
                Some((response, body)) => response.message(body),
                None => std::future::pending().await,
            }
        }
    }
}

fn later() -> Instant {
    Instant::now() + Duration::from_secs(30)
}

fn client(addresses: &[SocketAddr]) -> Proxy {
    ClusterClient::new(addresses.to_vec(), uuid::Uuid::nil()).unwrap().proxy("test")
}

fn name(name: &str) -> keelfs_fs::Name {
    keelfs_fs::Name::new(name.as_bytes()).unwrap()
}

async fn submit(proxy: &Proxy, command: Command, body: &str) -> Result<Reply, Failure> {
    proxy.submit(Credentials::default(), command, Bytes::copy_from_slice(body.as_bytes()), later()).await
}

fn make() -> Command {
    Command::Make { parent: Ino::ROOT, name: name("f"), node: NewNode::File, mode: 0o644, umask: 0 }
}

async fn make_file(proxy: &Proxy) -> Ino {
    match submit(proxy, make(), "").await {
        Ok(Reply::Attributes(attributes)) => attributes.ino,
        other => panic!("{other:?}"),
    }
}

fn append(ino: Ino) -> Command {
    Command::Append { ino, length: 2 }
}

#[tokio::test]
async fn a_command_is_executed_once_although_requests_and_responses_are_lost() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let proxy = client(&[address]);
    cluster.fates(&[Fate::NotProposed, Fate::Unknown, Fate::NotProposed, Fate::Unknown, Fate::Unknown]);
    let ino = make_file(&proxy).await;
    cluster.fates(&[Fate::Unknown, Fate::NotProposed, Fate::Unknown].repeat(20));
    let appends = (10..60).map(|i| {
        let proxy = proxy.clone();
        tokio::spawn(async move { submit(&proxy, append(ino), &i.to_string()).await })
    });
    for append in appends.collect::<Vec<_>>() {
        assert!(matches!(append.await.unwrap(), Ok(Reply::Attributes(_))));
    }
    let bytes = proxy.read(ino, 0, 1 << 20, later()).await.unwrap();
    let mut records: Vec<_> = bytes.chunks(2).map(|record| String::from_utf8_lossy(record).into_owned()).collect();
    records.sort();
    assert_eq!(records, (10..60).map(|i| i.to_string()).collect::<Vec<_>>());
}

#[tokio::test]
async fn a_late_copy_of_a_given_up_command_changes_nothing() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let proxy = client(&[address]);
    let ino = make_file(&proxy).await;
    cluster.fates(&[Fate::Held]);
    let soon = Instant::now() + Duration::from_millis(200);
    let outcome = proxy.submit(Credentials::default(), append(ino), Bytes::from_static(b"xx"), soon).await;
    assert_eq!(outcome, Err(Failure::Unknown));
    assert!(submit(&proxy, append(ino), "ok").await.is_ok());
    let (request, body) = cluster.inner.lock().held.pop().unwrap();
    assert_eq!(cluster.apply(&request, &body), Err(Refusal::GivenUp));
    assert_eq!(proxy.read(ino, 0, 100, later()).await.unwrap(), "ok");
}

/// Even if a lower sequence number is still in use.
#[tokio::test]
async fn a_given_up_unlock_never_releases_a_lock_that_was_acquired_since() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let proxy = client(&[address]);
    let ino = make_file(&proxy).await;
    let session = proxy.session(later()).await.unwrap();
    let (owner, range) = (keelfs_fs::LockOwner::Flock(1), keelfs_fs::LockRange { start: 0, end: u64::MAX });
    let lock = |mode| Command::Lock { ino, owner, range, mode, pid: 1, wait: false };
    let soon = || Instant::now() + Duration::from_millis(300);
    assert!(matches!(submit(&proxy, lock(LockMode::Exclusive), "").await, Ok(Reply::Locked { .. })));
    cluster.fates(&[Fate::Held, Fate::Held]);
    let below = tokio::spawn({
        let proxy = proxy.clone();
        async move { submit(&proxy, append(ino), "xx").await }
    });
    while cluster.inner.lock().held.is_empty() {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    let unlock = proxy.submit(Credentials::default(), lock(LockMode::Unlock), Bytes::new(), soon()).await;
    assert_eq!(unlock, Err(Failure::Unknown));
    let again = proxy.submit(Credentials::default(), lock(LockMode::Exclusive), Bytes::new(), soon()).await;
    assert_eq!(again, Err(Failure::NoMajority), "the lower number is still in use");
    below.abort();
    assert!(below.await.unwrap_err().is_cancelled());
    assert!(matches!(submit(&proxy, lock(LockMode::Exclusive), "").await, Ok(Reply::Locked { .. })));
    let (request, body) = cluster.inner.lock().held.pop().unwrap();
    assert_eq!(cluster.apply(&request, &body), Err(Refusal::GivenUp));
    let standing = proxy.query(Query::LockStanding { ino, session, owner, range }, later()).await;
    assert!(matches!(standing, Ok(Answer::LockStanding(keelfs_fs::LockStatus::Held { .. }))), "{standing:?}");
}

#[tokio::test]
async fn after_a_session_has_ended_only_commands_that_were_not_executed_are_sent_again() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let proxy = client(&[address]);
    let ino = make_file(&proxy).await;
    let first = proxy.session(later()).await.unwrap();
    cluster.end_sessions();
    assert!(submit(&proxy, append(ino), "ab").await.is_ok());
    let second = proxy.session(later()).await.unwrap();
    assert_ne!(first, second);
    // The first try is applied. Its retries are lost until the session has ended.
    cluster.fates(&[&[Fate::Unknown][..], &[Fate::NotProposed; 10_000]].concat());
    let doubtful = tokio::spawn({
        let proxy = proxy.clone();
        async move { submit(&proxy, append(ino), "cd").await }
    });
    while cluster.inner.lock().state.answer(&size(ino)) != Ok(Answer::Offset(Some(4))) {
        tokio::time::sleep(Duration::from_millis(2)).await;
    }
    cluster.end_sessions();
    cluster.fates(&[]);
    assert_eq!(doubtful.await.unwrap(), Err(Failure::Unknown));
    assert_eq!(proxy.read(ino, 0, 100, later()).await.unwrap(), "abcd", "executed once, and never under a new session");
}

/// The end of the file is its only hole.
fn size(ino: Ino) -> Query {
    Query::Seek { ino, offset: 0, hole: true }
}

#[tokio::test]
async fn a_read_larger_than_one_response_is_complete_and_of_one_version() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let proxy = client(&[address]);
    let ino = make_file(&proxy).await;
    assert!(submit(&proxy, append(ino), "ab").await.is_ok());
    let size = 2 * u64::from(READ_BYTES_MAX) + 5;
    let changes = AttributeChanges { size: Some(size), ..Default::default() };
    assert!(submit(&proxy, Command::SetAttributes { ino, changes }, "").await.is_ok());
    assert!(submit(&proxy, append(ino), "yz").await.is_ok());
    let (head, bytes) = proxy.read_as(ino, 0, u32::MAX, Freshness::Linearizable, later()).await.unwrap();
    assert_eq!((head.size, bytes.len() as u64), (size + 2, size + 2));
    assert!(bytes.starts_with(b"ab\0") && bytes.ends_with(b"\0yz"));
    assert_eq!(proxy.read(ino, size + 1, 100, later()).await.unwrap(), "z");
    assert_eq!(proxy.read(ino, size + 9, 100, later()).await.unwrap(), "");
}

#[tokio::test]
async fn an_open_file_exists_until_its_last_close() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let (borrower, other) = (client(&[address]), client(&[address]));
    let ino = make_file(&borrower).await;
    let others_session = other.session(later()).await.unwrap();
    assert!(borrower.opened(ino));
    let unlink = Command::Unlink { parent: Ino::ROOT, name: name("f"), expected: Some(ino) };
    assert_eq!(submit(&other, unlink, "").await.map(drop), Ok(()));
    let attributes = Query::Attributes { ino };
    while !cluster.inner.lock().state.orphans_of(others_session, Ino(0), 10).is_empty() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(!other.opened(ino), "it was reported as not in use");
    assert!(borrower.query(attributes.clone(), later()).await.is_ok(), "it is open");
    borrower.closed(ino);
    while borrower.query(attributes.clone(), later()).await.is_ok() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    assert!(!borrower.opened(ino));
}

#[cfg(test)]
mod counts {
    include!("../../../tests/common/counts.rs");
}

/// Here one response contains at most 100 orphans, and there are 30 times as many.
#[tokio::test]
async fn all_orphans_are_answered_for_within_a_few_ticks() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let proxy = client(&[address]);
    let session = proxy.session(later()).await.unwrap();
    cluster.inner.lock().make_orphans(3_000);
    let begun = Instant::now();
    let deadline = begun + 300 * session::keepalive::TICK;
    while !cluster.inner.lock().state.orphans_of(session, Ino(0), 1).is_empty() {
        assert!(Instant::now() < deadline, "orphans remain");
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    counts::note_count("ticks: 3000 orphans", begun.elapsed().div_duration_f64(session::keepalive::TICK), 0..=14);
}

#[tokio::test]
async fn a_session_is_kept_alive_although_queries_for_orphans_get_no_response() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let proxy = client(&[address]);
    proxy.session(later()).await.unwrap();
    cluster.inner.lock().orphans_hang = true;
    let opened = cluster.inner.lock().state.applied();
    let alive = async {
        while cluster.inner.lock().state.applied() == opened {
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    // Only a renewal can change the applied index.
    assert!(tokio::time::timeout(Duration::from_nanos(SESSION_TTL_NS), alive).await.is_ok());
}

#[tokio::test]
async fn closing_a_proxy_ends_its_session_and_unreachable_nodes_are_skipped() {
    let cluster = Cluster::new();
    let (address, _guard) = cluster.serve().await;
    let (nobody, _reserved) = nobody();
    let proxy = client(&[nobody, address]);
    let session = proxy.session(later()).await.unwrap();
    assert!(cluster.inner.lock().state.session_exists(session));
    proxy.close().await;
    assert!(!cluster.inner.lock().state.session_exists(session));
    assert!(matches!(submit(&proxy, make(), "").await, Err(Failure::Stopped(_))));
    let lost = client(&[nobody]);
    let soon = Instant::now() + Duration::from_millis(100);
    assert_eq!(lost.query(Query::Usage, soon).await, Err(Failure::NoMajority));
    assert_eq!(lost.session(soon).await, Err(Failure::NoMajority));
}
