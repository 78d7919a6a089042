//! Three nodes in this process, with real logs, real Raft and connections over loopback; no mounts.

use super::*;
use bytes::Bytes;
use keelfs_fs::{Answer, Command, Credentials, Expected, ExpiryChange, Ino, LogIndex, Name, Query, Refusal, Reply};
use keelfs_log::disk::damage::damage_bytes;
use keelfs_net::{NodeAddress, NodeId};
use keelfs_proxy::Failure;
use keelfs_raft::Timing;
use std::collections::BTreeMap;
use std::path::Path;
use std::time::Instant;
use tokio::time::sleep;

#[cfg(test)]
mod counts {
    include!("../../tests/common/counts.rs");
}
#[cfg(test)]
mod ports {
    include!("../../tests/common/ports.rs");
}

const CLUSTER: Uuid = Uuid::from_u128(0x5eed);

/// Slow enough for a busy machine, fast enough for a test.
const TIMING: Timing = Timing {
    heartbeat: Duration::from_millis(100),
    election_min: Duration::from_millis(500),
    election_max: Duration::from_millis(1000),
};

fn later() -> Instant {
    Instant::now() + Duration::from_secs(60)
}

fn members() -> BTreeMap<NodeId, SocketAddr> {
    (1..=3).map(|node| (node, ports::free_address())).collect()
}

fn options(data: &Path) -> NodeOptions {
    NodeOptions {
        metrics: None,
        data: data.into(),
        listen: None,
        cs733_listen: None,
        mounts: Vec::new(),
        timing: TIMING,
        keys: None,
        insecure_no_tls: false,
        scrub_bytes_per_second: 0,
    }
}

fn addresses(members: &BTreeMap<NodeId, SocketAddr>) -> BTreeMap<NodeId, NodeAddress> {
    members.iter().map(|(node, address)| (*node, (*address).into())).collect()
}

fn init(root: &Path, members: &BTreeMap<NodeId, SocketAddr>) {
    for node in members.keys().copied() {
        let data = root.join(node.to_string());
        DataDirectory::init(InitOptions { data, cluster: CLUSTER, node, members: addresses(members), joins: false })
            .unwrap();
    }
}

async fn start(root: &Path, node: NodeId) -> Node {
    Node::start(options(&root.join(node.to_string()))).await.unwrap()
}

fn put(name: &str, expiry: ExpiryChange, body: &Bytes) -> Command {
    let (parent, name, expected) = (Ino::ROOT, Name::new(name.as_bytes()).unwrap(), Expected::Anything);
    Command::Put { parent, name, expected, expiry, mode: 0o644, length: body.len() as u32 }
}

async fn write(proxy: &Proxy, name: &str, body: impl Into<Bytes>) -> Ino {
    let body = body.into();
    match proxy.submit(Credentials::default(), put(name, ExpiryChange::Clear, &body), body, later()).await {
        Ok(Reply::Attributes(attributes)) => attributes.ino,
        other => panic!("{other:?}"),
    }
}

async fn read(proxy: &Proxy, name: &str) -> Result<Bytes, Failure> {
    let lookup = Query::Lookup { parent: Ino::ROOT, name: Name::new(name.as_bytes()).unwrap() };
    match proxy.query(lookup, later()).await? {
        Answer::Attributes(attributes) => proxy.read(attributes.ino, 0, 1 << 20, later()).await,
        other => panic!("{other:?}"),
    }
}

fn leader(nodes: &BTreeMap<NodeId, Node>) -> NodeId {
    let leading = nodes.iter().find(|(id, node)| node.status().replica.leader == Some(**id));
    *leading.expect("a node leads after a command has succeeded").0
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn each_node_reads_what_was_written_through_the_others_also_after_restarts() {
    let (root, members) = (tempfile::tempdir().unwrap(), members());
    init(root.path(), &members);
    let mut nodes = BTreeMap::new();
    for id in members.keys() {
        nodes.insert(*id, start(root.path(), *id).await);
    }
    let proxies: BTreeMap<_, _> = nodes.iter_mut().map(|(id, node)| (*id, node.proxy("test"))).collect();
    for (id, proxy) in &proxies {
        write(proxy, "shared", id.to_string()).await;
        for reader in proxies.values() {
            assert_eq!(read(reader, "shared").await.unwrap(), id.to_string());
        }
    }
    // The leader stops in order. The others continue, and so does a client that knows only addresses.
    let first = leader(&nodes);
    nodes.remove(&first).unwrap().stop().await;
    let client = ClusterClient::new(members.values().copied().collect(), CLUSTER).unwrap();
    let remote = client.proxy("a client");
    write(&remote, "remote", "from outside").await;
    for id in nodes.keys() {
        assert_eq!(read(&proxies[id], "remote").await.unwrap(), "from outside");
    }
    remote.close().await;
    // All nodes stop; all return with their data.
    join_all(nodes.values_mut().map(Node::stop)).await;
    drop((nodes, proxies));
    let mut nodes = BTreeMap::new();
    for id in members.keys() {
        nodes.insert(*id, start(root.path(), *id).await);
    }
    let proxy = nodes.get_mut(&first).unwrap().proxy("test");
    assert_eq!(read(&proxy, "shared").await.unwrap(), "3");
    assert_eq!(read(&proxy, "remote").await.unwrap(), "from outside");
    assert_eq!(nodes[&first].status().incarnation, 2);
    let index = LogIndex(nodes[&first].status().replica.applied);
    let mut hashes = Vec::new();
    for address in members.values() {
        let node = ClusterClient::new(vec![*address], CLUSTER).unwrap();
        hashes.push(node.hash_at(index, later()).await.unwrap().expect("applied and remembered"));
        assert_eq!(node.check(later()).await, Ok(None));
        assert_eq!(node.members(later()).await.unwrap(), members);
    }
    assert!(hashes.windows(2).all(|pair| pair[0] == pair[1]), "{hashes:?}");
    join_all(nodes.values_mut().map(Node::stop)).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_file_expires_in_an_idle_cluster_and_not_early() {
    let (root, members) = (tempfile::tempdir().unwrap(), members());
    init(root.path(), &members);
    let (mut one, mut two) = (start(root.path(), 1).await, start(root.path(), 2).await);
    let (writer, reader) = (one.proxy("writer"), two.proxy("reader"));
    let ttl = Duration::from_secs(2);
    let expiry = ExpiryChange::After { ns: ttl.as_nanos() as u64 };
    let body = Bytes::from_static(b"lease");
    writer.session(later()).await.unwrap();
    let before = Instant::now();
    writer.submit(Credentials::default(), put("lease", expiry, &body), body, later()).await.unwrap();
    let gone = loop {
        match read(&reader, "lease").await {
            Ok(bytes) => assert_eq!(bytes, "lease"),
            Err(Failure::Refused(Refusal::NoSuchName | Refusal::NoSuchInode)) => break Instant::now(),
            Err(other) => panic!("{other}"),
        }
        assert!(Instant::now() < before + Duration::from_secs(40), "it never expires");
        tokio::time::sleep(Duration::from_millis(50)).await;
    };
    assert!(gone.duration_since(before) >= ttl);
    one.stop().await;
    two.stop().await;
}

/// Files with the same expiry are removed in full batches, without a pause between them.
#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn files_that_expire_together_are_removed_together() {
    const FILES: usize = 3_000;
    let root = tempfile::tempdir().unwrap();
    let members = BTreeMap::from([(1, ports::free_address())]);
    init(root.path(), &members);
    let mut node = start(root.path(), 1).await;
    let proxy = node.proxy("test");
    let end = std::time::SystemTime::now() + Duration::from_secs(20);
    let end = end.duration_since(std::time::UNIX_EPOCH).unwrap().as_secs() as i64;
    let names: Vec<String> = (0..FILES).map(|number| number.to_string()).collect();
    for names in names.chunks(200) {
        let put = |name: &String| {
            let command = put(name, ExpiryChange::At { unix_seconds: end }, &Bytes::new());
            proxy.submit(Credentials::default(), command, Bytes::new(), later())
        };
        let made = join_all(names.iter().map(put)).await;
        assert!(made.iter().all(Result::is_ok));
    }
    let left = async || {
        let query = Query::ReadDirectory { ino: Ino::ROOT, after: 0, limit: u32::MAX };
        match proxy.query(query, later()).await {
            Ok(Answer::Directory { entries, .. }) => entries.len(),
            other => panic!("{other:?}"),
        }
    };
    let limit = later();
    let until = async |most: usize| {
        while left().await > most {
            assert!(Instant::now() < limit, "they never expire");
            sleep(Duration::from_millis(20)).await;
        }
        Instant::now()
    };
    counts::note_count("files: expired before all 3000 were written", (FILES - left().await) as f64, 0..=0);
    let (first, last) = (until(FILES - 1).await, until(0).await);
    let looks = FILES.div_ceil(expiry::BATCH_MAX) as u64;
    // With pauses, there would be one between any two of the batches.
    let intervals = (last - first).div_duration_f64(expiry::POLL_INTERVAL).floor();
    counts::note_count("poll intervals: 3000 files expire", intervals, 0..=looks - 3);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn damaged_bytes_are_served_from_a_peer_and_repaired() {
    let (root, members) = (tempfile::tempdir().unwrap(), members());
    init(root.path(), &members);
    let (mut one, mut two) = (start(root.path(), 1).await, start(root.path(), 2).await);
    let body: Bytes = (0..200_000u32).map(|i| i.wrapping_mul(2_654_435_761).to_le_bytes()[3]).collect();
    write(&one.proxy("writer"), "file", body.clone()).await;
    // After a restart the node has the file on its disk and not in memory.
    assert_eq!(read(&two.proxy("reader"), "file").await.unwrap(), body);
    two.stop().await;
    drop(two);
    let mut two = start(root.path(), 2).await;
    damage_bytes(&root.path().join("2/log"), &body[100_000..100_064]);
    assert_eq!(read(&two.proxy("reader"), "file").await.unwrap(), body);
    let mut alone = two.proxy("alone");
    let head = Query::Lookup { parent: Ino::ROOT, name: Name::new(b"file").unwrap() };
    let Ok(Answer::Attributes(attributes)) = alone.peek(head, later()).await else { panic!("it is in the state") };
    let nearest = keelfs_proxy::Freshness::Nearest;
    let length = body.len() as u32;
    while two.replica.read_body(attributes.version, 0, length).await.is_err() {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    one.stop().await;
    assert_eq!(alone.read_as(attributes.ino, 0, length, nearest, later()).await.unwrap().1, body, "repaired");
    damage_bytes(&root.path().join("2/log"), &body[100_064..100_128]);
    let read = alone.read_as(attributes.ino, 0, 1 << 20, nearest, later()).await;
    assert!(matches!(read, Err(Failure::Damaged(_))), "without a peer it is an error, not {:?}", read.map(|_| "bytes"));
    alone = two.proxy("another range");
    let (_, start) = alone.read_as(attributes.ino, 0, 10_000, nearest, later()).await.unwrap();
    assert_eq!(start, body[..10_000]);
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn starts_that_would_harm_the_cluster_are_refused() {
    let (root, members) = (tempfile::tempdir().unwrap(), members());
    init(root.path(), &members);
    let data = |id: NodeId| root.path().join(id.to_string());
    let (mut one, mut two) = (start(root.path(), 1).await, start(root.path(), 2).await);
    write(&one.proxy("writer"), "file", "x").await;
    let second = Node::start(options(&data(1))).await.err().unwrap();
    assert!(second.exit == Exit::InUse && second.message.contains(&std::process::id().to_string()), "{second}");
    let open = NodeOptions { listen: Some(([0, 0, 0, 0], 0).into()), ..options(&data(3)) };
    assert!(Node::start(open).await.err().unwrap().message.contains("--insecure-no-tls"));
    let metrics = keelfs_monitor::Options { address: ([0, 0, 0, 0], 0).into(), password: None, trusted: false };
    let open = NodeOptions { metrics: Some(metrics), ..options(&data(3)) };
    assert!(Node::start(open).await.err().unwrap().message.contains("no password"));
    // Node 1 founded the cluster. Its disk is lost, and it is initialised again with the same node id.
    one.stop().await;
    drop(one);
    std::fs::remove_dir_all(data(1)).unwrap();
    let again = InitOptions { data: data(1), cluster: CLUSTER, node: 1, members: addresses(&members), joins: false };
    DataDirectory::init(again).unwrap();
    let refused = Node::start(options(&data(1))).await.err().unwrap();
    assert!(refused.message.contains("its disk was lost"), "{refused}");
    two.stop().await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_node_without_a_leader_refers_its_clients_to_others() {
    let (root, members, elsewhere) = (tempfile::tempdir().unwrap(), members(), self::members());
    init(root.path(), &members);
    let (mut one, mut two) = (start(root.path(), 1).await, start(root.path(), 2).await);
    write(&one.proxy("writer"), "file", "x").await;
    // This node and the others have wrong addresses of each other.
    let data = root.path().join("cut off");
    let cut_off = InitOptions { data, cluster: CLUSTER, node: 3, members: addresses(&elsewhere), joins: false };
    let mut cut_off = Node::start(options(&DataDirectory::init(cut_off).unwrap().path)).await.unwrap();
    let client = || ClusterClient::new(vec![elsewhere[&3], members[&1]], CLUSTER).unwrap().proxy("client");
    // Less than a client waits for a node that is working on its request.
    let in_time = || Instant::now() + Duration::from_secs(7);
    let lookup = Query::Lookup { parent: Ino::ROOT, name: Name::new(b"file").unwrap() };
    let Ok(Answer::Attributes(attributes)) = client().query(lookup, in_time()).await else { panic!("no answer") };
    assert_eq!(client().read(attributes.ino, 0, 10, in_time()).await.unwrap(), "x");
    client().session(in_time()).await.unwrap();
    for node in [&mut cut_off, &mut one, &mut two] {
        node.stop().await;
    }
}
