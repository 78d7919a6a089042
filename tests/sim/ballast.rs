//! A program that keeps overwriting large files, and a node whose disk holds them once, but not twice.
//!
//! The disk stays small when the faults end, and grows only if today's data needs that. After an absence, the node can catch up only if it frees the old contents
//! first.

use crate::borrowers::{ensure, name, soon};
use crate::history::History;
use crate::nemesis::used;
use crate::node::{self, Node};
use crate::os;
use bytes::Bytes;
use keelfs_fs::{Attributes, Command, Credentials, Expected, ExpiryChange, Ino, LogIndex, NewNode};
use keelfs_net::NodeId;
use keelfs_proxy::{Failure, Freshness, Proxy, ask};
use std::time::Duration;
use tokio::time::sleep;

pub const SMALL_NODE: NodeId = 1;
/// The files, the data of the other programs, the reserve, and partly used segments.
pub const SMALL_DISK_BYTES: u64 = 8_500_000;
/// Long enough to overwrite all files.
pub const ABSENCE_MS: u64 = 6_000;
const WRITERS: usize = 10;
/// Of each writer.
const FILES: usize = 8;
/// Large bodies are freed by holes, small ones by compaction. These four nearly fill a segment.
const LENGTHS: [usize; 4] = [70 << 10, 70 << 10, 70 << 10, 16 << 10];
const PAUSE: Duration = Duration::from_millis(400);

/// A file, and the byte with which it was last filled.
type Written = (Ino, u8);

/// Enlarge the small disk, if the other programs keep more data than it can hold. Half as much again
/// is for partly used segments, and 1 MiB for the reserve.
pub fn make_data_fit(nodes: &mut [Node]) {
    if node::of(nodes, SMALL_NODE).capacity.is_none() {
        return;
    }
    let live_bytes = |node: &Node| {
        let (state, log) = (node.replica()?.state(), &node.process()?.log);
        let lengths = state.live_bodies(LogIndex(0)).filter_map(|index| log.body_length(index.0));
        Some(lengths.map(u64::from).sum::<u64>())
    };
    let live = nodes.iter().filter(|node| node.id != SMALL_NODE).filter_map(live_bytes).max().unwrap_or(0);
    let small = node::of_mut(nodes, SMALL_NODE);
    // A simulated power cut can bring deleted files back, whose blocks were used again.
    let needed = used(&small.disk).max(live + live / 2 + (1 << 20));
    small.capacity = small.capacity.map(|bytes| bytes.max(needed));
    small.restore_capacity();
}

pub fn start(proxy: &Proxy, history: &History) {
    for writer in 0..WRITERS {
        tokio::spawn(run(proxy.clone(), history.clone(), writer * FILES));
    }
}

async fn run(proxy: Proxy, history: History, first_file: usize) {
    let mut files: [Option<Written>; FILES] = [None; FILES];
    for step in 0.. {
        if history.with(|records| records.ending) {
            return;
        }
        let (number, round) = (step % FILES, (step / FILES) as u8);
        if let Some(written) = files[number].filter(|_| step % 7 == 0) {
            verify(&proxy, &history, written).await;
        }
        files[number] = write(&proxy, first_file + number, round).await.ok();
        sleep(PAUSE).await;
    }
}

async fn write(proxy: &Proxy, number: usize, round: u8) -> Result<Written, Failure> {
    let parent = ensure(proxy, Ino::ROOT, "ballast".into(), NewNode::Directory).await?;
    let body = Bytes::from(vec![round; LENGTHS[number % LENGTHS.len()]]);
    let (name, length) = (name(number.to_string()), body.len() as u32);
    let (expected, expiry) = (Expected::Anything, ExpiryChange::Keep);
    let command = Command::Put { parent, name, expected, expiry, mode: 0o644, length };
    let file: Attributes = ask::typed(proxy.submit(Credentials::default(), command, body, soon()).await?)?;
    Ok((file.ino, round))
}

async fn verify(proxy: &Proxy, history: &History, (ino, round): Written) {
    let Ok((_, bytes)) = proxy.read_as(ino, 0, 1 << 20, Freshness::Linearizable, soon()).await else { return };
    // An earlier write with an unknown outcome may have arrived late.
    let is_written = LENGTHS.contains(&bytes.len()) && bytes[0] <= round && bytes.iter().all(|byte| *byte == bytes[0]);
    if !is_written {
        let line = format!("ballast: inode {} has bytes that were not written, at {} ms", ino.0, os::now_ms());
        history.with(|records| records.violations.push(line));
    }
}
