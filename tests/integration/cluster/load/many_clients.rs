//! Thousands of clients of one node at the same time, most of them idle.

use crate::cluster::security::foreign_connections::{open_many_files, resident_kib};
use crate::common::Cluster;
use crate::common::cs733::Client;
use std::collections::BTreeMap;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::sync::Barrier;

const SILENT: usize = 9_400;
/// How many of them send a request at the same time, before they become idle.
const AT_ONCE: usize = 100;
const WRITERS: usize = 500;
const ROUNDS: usize = 4;
/// The memory of a node for an idle client, in KiB.
const KIB_EACH: u64 = 12;

/// The original cs733 server was tested like this, without the idle clients.
#[test]
fn five_hundred_clients_write_one_file_beside_thousands_of_silent_ones() {
    open_many_files();
    let cluster = Cluster::start(3, []);
    Client::connect(cluster.cs733(1)).write("write warm 1\r\nx\r\n");
    let before = resident_kib(&cluster, 1);
    let mut silent: Vec<TcpStream> =
        (0..SILENT).map(|_| TcpStream::connect(cluster.cs733(1)).expect("a connection")).collect();
    silent.chunks_mut(AT_ONCE).for_each(read_missing_file);
    let each = resident_kib(&cluster, 1).saturating_sub(before) * 1024 / SILENT as u64;
    println!("each of {SILENT} idle clients takes {each} bytes of the node's memory");
    assert!(each < KIB_EACH * 1024, "an idle client takes {each} bytes");

    let begin = Barrier::new(WRITERS);
    let written: Vec<(u64, String)> = std::thread::scope(|scope| {
        let writers: Vec<_> = (0..WRITERS)
            .map(|writer| {
                let mut client = Client::connect(cluster.cs733(1));
                let begin = &begin;
                scope.spawn(move || {
                    begin.wait();
                    let one = |round| {
                        let content = format!("{writer}-{round}");
                        (client.write(&format!("write one {}\r\n{content}\r\n", content.len())), content)
                    };
                    (0..ROUNDS).map(one).collect::<Vec<_>>()
                })
            })
            .collect();
        writers.into_iter().flat_map(|writer| writer.join().expect("every write is acknowledged")).collect()
    });
    let by_version: BTreeMap<u64, String> = written.into_iter().collect();
    assert_eq!(by_version.len(), WRITERS * ROUNDS, "each write makes a new version");
    let (version, content) = by_version.last_key_value().expect("a last write");
    for node in 1..=3 {
        let read = Client::connect(cluster.cs733(node)).read("one");
        assert_eq!(read, (*version, 0, content.clone().into_bytes()), "on node {node}");
    }
    silent.chunks_mut(AT_ONCE).for_each(read_missing_file);
    cluster.expect_agreement();
}

fn read_missing_file(clients: &mut [TcpStream]) {
    for client in &mut *clients {
        client.write_all(b"read nothing\r\n").expect("a request is taken");
    }
    for client in clients {
        let mut answer = [0; 20];
        client.read_exact(&mut answer).expect("an answer");
        assert_eq!(answer, *b"ERR_FILE_NOT_FOUND\r\n");
    }
}
