//! Tests of the log, one file for each kind of risk.

mod cost;
mod crash;
mod faults;
mod format;
mod real;
mod repair;
mod rig;
mod space;
mod subsets;
mod unreadable;

use std::ops::Range;
use std::sync::{Arc, mpsc};

use bytes::Bytes;

use super::disk::Disk;
use super::disk::simulated::SimulatedDisk;
use super::{Body, Done, Entry, EntryId, Log, Options, StorageError, Threading};

/// Size of the segments in most tests.
pub const SEGMENT_BYTES: u64 = 256 << 10;

/// An entry with content that follows from its index and term.
pub fn entry(term: u64, index: u64, command: usize, body: usize) -> Entry {
    let id = EntryId { term, node: term % 5, index };
    let bytes = |seed: u64, length: usize| -> Bytes {
        let mut x = seed ^ (term << 40) ^ index.wrapping_mul(0x9e37_79b9_7f4a_7c15) | 1;
        let mut bytes = Vec::with_capacity(length + 8);
        while bytes.len() < length {
            x ^= x << 13;
            x ^= x >> 7;
            x ^= x << 17;
            bytes.extend_from_slice(&x.to_le_bytes());
        }
        bytes.truncate(length);
        bytes.into()
    };
    Entry { id, command: bytes(1 << 60, command), body: Body::Bytes(bytes(1 << 61, body)) }
}

pub fn body(entry: &Entry) -> &Bytes {
    match &entry.body {
        Body::Bytes(body) => body,
        Body::Absent(_) => panic!("the body of the entry was not loaded"),
    }
}

/// A callback, and the channel that receives its result.
pub fn callback() -> (Done, mpsc::Receiver<Result<(), Arc<StorageError>>>) {
    let (send, receive) = mpsc::channel();
    (Box::new(move |result| drop(send.send(result))), receive)
}

pub fn open_with(disk: &SimulatedDisk, seed: u64, threading: Threading) -> Result<Log, StorageError> {
    let options = Options { segment_bytes: SEGMENT_BYTES, cache_bytes: 0, seed, threading };
    Log::open_on(Arc::new(disk.clone()), options)
}

pub fn open(disk: &SimulatedDisk, seed: u64) -> Result<Log, StorageError> {
    open_with(disk, seed, Threading::Pumped)
}

/// Append the entries and run the writer. Returns the result that the callback received.
pub fn append(log: &Log, entries: &[Entry]) -> Result<(), Arc<StorageError>> {
    let (done, result) = callback();
    log.append(entries.to_vec(), done);
    while log.pump() {}
    result.recv().unwrap()
}

pub fn purge(log: &Log, upto: EntryId) {
    let (done, result) = callback();
    log.purge(upto, done);
    while log.pump() {}
    result.recv().unwrap().unwrap();
}

/// A vote and twelve entries in three segments. The last segment is not sealed; a mark proves that all entries are
/// durable.
pub fn written() -> (SimulatedDisk, Vec<Entry>) {
    let disk = SimulatedDisk::new();
    let log = open(&disk, 1).unwrap();
    let (done, _) = callback();
    log.save_vote(Bytes::from_static(b"vote"), done);
    let entries: Vec<_> = (0..12).map(|i| entry(1, i, 50, [66_000, 400, 20_000][i as usize % 3])).collect();
    entries.chunks(2).for_each(|chunk| append(&log, chunk).unwrap());
    log.save_committed(Some(entries[11].id));
    while log.pump() {}
    assert!(disk.list().unwrap().len() >= 2);
    drop(log);
    (disk.kill(), entries)
}

/// The offset of the header of this entry's record, which is found by its command.
pub fn header_of(disk: &SimulatedDisk, name: &str, entry: &Entry) -> u64 {
    let bytes = disk.content(name).unwrap();
    let at = bytes.windows(entry.command.len()).position(|window| window == entry.command).unwrap();
    let table = body(entry).len().div_ceil(16 << 10) * 4;
    (at - table - 64) as u64
}

/// The last segment, whose headers are read each time the log is opened.
pub fn last_segment(disk: &SimulatedDisk) -> String {
    disk.list().unwrap().into_iter().rfind(|name| name.ends_with(".seg")).unwrap()
}

/// Open a log. The peer supplies these entries. Also returns the ranges that were fetched.
pub fn open_with_peer(disk: &SimulatedDisk, peer: &[Entry]) -> (Result<Log, StorageError>, Vec<Range<u64>>) {
    let options = Options { segment_bytes: SEGMENT_BYTES, cache_bytes: 0, seed: 2, threading: Threading::Pumped };
    let fetched = std::cell::RefCell::new(Vec::new());
    let fetch = |range: Range<u64>| {
        fetched.borrow_mut().push(range.clone());
        peer.iter().filter(|entry| range.contains(&entry.id.index)).cloned().collect()
    };
    let log = Log::open_with_peers_on(Arc::new(disk.clone()), options, &fetch);
    (log, fetched.into_inner())
}
