//! The cs733 gateway with misbehaving clients. One node runs in this process, without a mount.

use crate::common::cs733::Client;
use crate::common::random::{Choose, Rng};
use crate::common::{PATIENCE, free_address, machine};
use keelfs_net::NetError;
use keelfs_node::{DataDirectory, InitOptions, Node, NodeOptions};
use keelfs_raft::Timing;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpStream};
use std::time::{Duration, Instant};
use tokio::runtime::Runtime;

/// A node with a cs733 port.
struct TestNode {
    node: Node,
    address: SocketAddr,
    runtime: Runtime,
    _directory: tempfile::TempDir,
}

impl TestNode {
    fn start() -> TestNode {
        machine::reserve(1);
        let directory = tempfile::tempdir().expect("a temporary directory");
        let runtime = Runtime::new().expect("a runtime");
        let (data, address) = (directory.path().join("node"), free_address());
        let (cluster, members) = (uuid::Uuid::new_v4(), BTreeMap::from([(1, free_address().into())]));
        DataDirectory::init(InitOptions { data: data.clone(), cluster, node: 1, members, joins: false })
            .expect("a data directory");
        let ms = Duration::from_millis;
        let options = NodeOptions {
            metrics: None,
            data,
            listen: None,
            cs733_listen: Some(address),
            mounts: Vec::new(),
            timing: Timing { heartbeat: ms(100), election_min: ms(400), election_max: ms(800) },
            keys: None,
            insecure_no_tls: false,
            scrub_bytes_per_second: 0,
        };
        let node = runtime.block_on(Node::start(options)).expect("a node");
        TestNode { node, address, runtime, _directory: directory }
    }

    fn client(&self) -> Client {
        Client::connect(self.address)
    }

    fn socket(&self) -> TcpStream {
        TcpStream::connect(self.address).expect("a connection")
    }

    fn stop(mut self) {
        self.runtime.block_on(self.node.stop());
    }
}

/// Some clients send garbage, stop within a request, never read or disconnect. Another client is served all the time
/// and reads its own data.
#[test]
fn misbehaving_clients_do_not_affect_others() {
    let node = TestNode::start();
    let mut good = node.client();
    good.write("write kept 4\r\ngood\r\n");
    std::thread::scope(|scope| {
        for seed in 1..=8u64 {
            let node = &node;
            scope.spawn(move || (0..20).for_each(|round| send_garbage(node.socket(), seed * 1000 + round)));
        }
        let mut not_reading = node.socket();
        scope.spawn(move || {
            // It sends requests but reads no response, until the buffers of both ends are full.
            not_reading.set_write_timeout(Some(Duration::from_secs(1))).expect("a deadline");
            while not_reading.write_all(b"read kept\r\n".repeat(1000).as_slice()).is_ok() {}
        });
        let unfinished: Vec<TcpStream> = (0..20).map(|_| half_a_request(node.socket())).collect();
        for round in 0..50 {
            let version = good.write(&format!("write kept 10\r\ngood-{round:05}\r\n"));
            assert_eq!(good.read("kept"), (version, 0, format!("good-{round:05}").into_bytes()));
        }
        drop(unfinished);
    });
    node.stop();
}

/// Words of the protocol and other bytes in random order. No combination of them changes the file `kept`.
fn send_garbage(mut socket: TcpStream, seed: u64) {
    let words: [&[u8]; 12] =
        [b"read", b"write", b"cas", b"delete", b" ", b" ", b"x", b"7", b"-1", b"\r\n", b"\r\n", b"\0\xff"];
    let mut rng = Rng::with_seed(seed);
    let sent: Vec<u8> = (0..400).flat_map(|_| *rng.pick(&words)).copied().collect();
    let _ = socket.write_all(&sent);
    let _ = socket.shutdown(Shutdown::Write);
    socket.set_read_timeout(Some(PATIENCE)).expect("a deadline");
    let mut responses = Vec::new();
    socket.read_to_end(&mut responses).expect("responses, then the end of the connection");
    let text = String::from_utf8_lossy(&responses);
    assert!(text.is_empty() || text.ends_with("\r\n"), "seed {seed}: {text:?}");
    assert!(!text.contains("good"), "seed {seed}: another client's data in {text:?}");
}

fn half_a_request(mut socket: TcpStream) -> TcpStream {
    socket.write_all(b"write kept 100\r\nonly half").expect("half a request is sent");
    socket
}

/// `printf … | nc` closes its sending direction first, and must still get every response.
#[test]
fn a_client_that_has_finished_sending_gets_its_responses() {
    let node = TestNode::start();
    let mut client = node.client();
    client.send("write a 1\r\nx\r\nread a\r\nread b\r\nwrite half 5\r\nab");
    client.reader.get_ref().shutdown(Shutdown::Write).expect("a half-closed connection");
    assert!(client.line().starts_with("OK "));
    assert_eq!(client.contents().2, b"x");
    assert_eq!(client.line(), "ERR_FILE_NOT_FOUND\r\n");
    client.expect_closed();
    assert!(!node.client().finds("half"), "half a request was executed");
    node.stop();
}

/// A keelfs client that was given a wrong address gets an error at once.
#[test]
fn a_cs733_port_and_a_port_without_a_listener_give_different_errors() {
    let node = TestNode::start();
    let status_error = |address| {
        let client = keelfs_proxy::ClusterClient::new(vec![address], uuid::Uuid::nil()).expect("a client");
        let status = client.status_of(address, Instant::now() + Duration::from_secs(30));
        node.runtime.block_on(status).expect_err("no node listens there")
    };
    let wrong = status_error(node.address);
    assert!(matches!(wrong, NetError::Handshake { .. }), "{wrong}");
    assert!(wrong.to_string().contains("this is a port of the cs733 protocol"), "{wrong}");
    assert!(!wrong.nothing_listens());
    let reserved = tokio::net::TcpSocket::new_v4().expect("a socket");
    reserved.bind(SocketAddr::from(([127, 0, 0, 1], 0))).expect("a port without a listener");
    let stopped = status_error(reserved.local_addr().expect("its address"));
    assert!(stopped.nothing_listens(), "{stopped}");
    node.stop();
}

#[test]
fn a_node_that_stops_closes_its_connections() {
    let node = TestNode::start();
    let mut idle = node.client();
    assert!(!idle.finds("f"));
    node.stop();
    idle.expect_closed();
}
