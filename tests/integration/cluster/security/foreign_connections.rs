//! Connections that are neither peers nor clients: they are closed in time, use little memory, and do not disturb
//! others.

use crate::common::{Cluster, PATIENCE};
use keelfs_proxy::ClusterClient;
use rustix::net::sockopt::set_socket_linger;
use rustix::process::{Resource, getrlimit, setrlimit};
use std::fs;
use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::time::{Duration, Instant};

const SILENT: usize = 10_000;
const IDLE_CLIENTS: usize = 4_000;

fn address(cluster: &Cluster, node: usize) -> SocketAddr {
    cluster.status()[node - 1].row["address"].as_str().and_then(|at| at.parse().ok()).expect("an address")
}

/// Resident memory of a node, in KiB.
pub fn resident_kib(cluster: &Cluster, node: usize) -> u64 {
    let pid = cluster.status()[node - 1].pid.expect("a process");
    let status = fs::read_to_string(format!("/proc/{pid}/status")).expect("its status");
    let line = status.lines().find(|line| line.starts_with("VmRSS:")).expect("its memory");
    line.split_whitespace().nth(1).and_then(|kib| kib.parse().ok()).expect("a number")
}

/// Raise the limit of open files to the maximum.
pub fn open_many_files() {
    let mut files = getrlimit(Resource::Nofile);
    files.current = files.maximum;
    setrlimit(Resource::Nofile, files).expect("more open files");
}

fn connect(address: SocketAddr) -> TcpStream {
    let stream = TcpStream::connect_timeout(&address, PATIENCE).expect("a connection");
    stream.set_read_timeout(Some(PATIENCE)).expect("a time limit");
    stream
}

/// Wait until the node closes the connection, and ignore its data.
fn expect_closed(mut stream: TcpStream, what: &str) {
    let mut data = Vec::new();
    match stream.read_to_end(&mut data) {
        Ok(_) => {}
        Err(error) if error.kind() == std::io::ErrorKind::ConnectionReset => {}
        Err(error) => panic!("{what}: not closed: {error}"),
    }
}

/// The prelude of a frame that announces a header and a body of these lengths.
fn prelude(header_bytes: u32, body_bytes: u32) -> Vec<u8> {
    let mut bytes = vec![b'k', b'f', keelfs_net::PROTOCOL, 0xff, 0, 0, 0, 0];
    bytes.extend_from_slice(&0u64.to_le_bytes());
    bytes.extend_from_slice(&header_bytes.to_le_bytes());
    bytes.extend_from_slice(&body_bytes.to_le_bytes());
    bytes.extend_from_slice(&[0; 8]);
    bytes
}

/// Row 40. `tls.rs` tests the cases with certificates.
#[test]
fn strangers_are_closed_and_cost_little_while_the_node_serves() {
    open_many_files();
    let cluster = Cluster::start(3, [1]);
    let node = address(&cluster, 1);
    let works = |when: &str| {
        fs::write(cluster.at(1).join("file"), when).expect("a write");
        assert_eq!(fs::read_to_string(cluster.at(1).join("file")).expect("a read"), when);
    };
    works("before");
    let before = resident_kib(&cluster, 1);

    // A caller that resets its connection was not refused.
    let probe = connect(node);
    set_socket_linger(&probe, Some(Duration::ZERO)).expect("a reset at the close");
    drop(probe);

    // A length of 4 GiB, random bytes, and one byte without a continuation.
    for lengths in [(u32::MAX, 0), (0, u32::MAX), (u32::MAX, u32::MAX)] {
        let mut stream = connect(node);
        stream.write_all(&prelude(lengths.0, lengths.1)).expect("a prelude");
        expect_closed(stream, "4 GiB");
    }
    for seed in 0..50u8 {
        let mut stream = connect(node);
        let bytes: Vec<u8> = (0..4096u32).map(|at| (at.wrapping_mul(2_654_435_761) >> 13) as u8 ^ seed).collect();
        // The node may close the connection before everything is sent.
        let _ = stream.write_all(&bytes);
        expect_closed(stream, "random bytes");
    }
    let mut slow = connect(node);
    slow.write_all(b"k").expect("one byte");
    expect_closed(slow, "a single byte");
    works("after garbage");
    let log = fs::read_to_string(cluster.directory().join("node-1.log")).expect("a log");
    let refusals: Vec<&str> = log.lines().filter(|line| line.contains("refused a connection")).collect();
    assert!((1..20).contains(&refusals.len()), "{refusals:#?}");
    assert!(!refusals.iter().any(|line| line.contains("reset")), "{refusals:#?}");

    // Ten thousand idle connections.
    let begun = Instant::now();
    let silent: Vec<TcpStream> = (0..SILENT).map(|_| connect(node)).collect();
    let (opened, crowded) = (begun.elapsed(), resident_kib(&cluster, 1));
    works("with idle connections");
    for stream in silent {
        expect_closed(stream, "silence");
    }
    println!("{SILENT} silent connections in {opened:?}: memory {before} KiB before, {crowded} KiB with them");

    // Clients that are idle after one request.
    let runtime =
        tokio::runtime::Builder::new_multi_thread().enable_all().worker_threads(2).build().expect("a runtime");
    let status = |client: &ClusterClient| {
        let deadline = Instant::now() + PATIENCE;
        runtime.block_on(client.status(deadline)).map(drop)
    };
    let client = || ClusterClient::new(vec![node], uuid::Uuid::nil()).expect("a client");
    let clients: Vec<ClusterClient> = (0..IDLE_CLIENTS).map(|_| client()).collect();
    let answered = clients.iter().filter(|client| status(client).is_ok()).count();
    assert_eq!(answered, IDLE_CLIENTS, "a client was refused");
    let idle = resident_kib(&cluster, 1);
    works("with idle clients");
    println!("{IDLE_CLIENTS} idle clients: memory {idle} KiB");
    let growth = crowded.max(idle).saturating_sub(before);
    assert!(growth < 256 << 10, "memory grew by {growth} KiB");
    drop(clients);
    cluster.expect_agreement();
}
