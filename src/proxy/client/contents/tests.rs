//! A cache in front of one file, which is an array of bytes.

use super::*;
use crate::client::cache::{LeaseStatus, RenewalKind};
use crate::client::changes::Touch;
use keelfs_fs::Command;
use keelfs_protocol::{Invalidation, Renewal};
use proptest::prelude::*;
use std::time::Instant;

const FILE: Ino = Ino(2);
const PAGE: u64 = 8192;
const MIB: u64 = 1 << 20;

struct Rig {
    cache: Cache,
    content: Vec<u8>,
    version: u64,
    requests: u64,
    fetched_bytes: u64,
}

/// A response that is on its way.
struct Response {
    fill: CacheFill,
    range: FileRange,
    head: Head,
    bytes: Vec<u8>,
}

fn range(offset: u64, length: u64) -> FileRange {
    FileRange { ino: FILE, offset, length: length as u32 }
}

impl Rig {
    fn new(file_bytes: u64, cache_bytes: u64) -> Rig {
        let cache = Cache::new(cache_bytes, Box::new(|_| ()));
        let rig = Rig { cache, content: vec![0; file_bytes as usize], version: 0, requests: 0, fetched_bytes: 0 };
        rig.tell_of_change();
        rig
    }

    fn tell_of_change(&self) {
        let invalidation = Invalidation { through: 0, objects: Some(vec![Object::Inode(FILE)]) };
        let renewal = Renewal { invalidation, lease_us: 3_600_000_000 };
        let status = self.cache.apply_renewal(([127, 0, 0, 1], 1).into(), &renewal, Instant::now(), RenewalKind::Later);
        assert!(status == LeaseStatus::Extended);
    }

    fn head(&self) -> Head {
        Head { version: LogIndex(self.version), size: self.content.len() as u64 }
    }

    fn bytes(&self, range: FileRange) -> &[u8] {
        &self.content[self.content.len().min(range.offset as usize)..][..range.bytes_in(self.head())]
    }

    /// Returns the response to a miss.
    fn begin_read(&mut self, range: FileRange, needs: Needs) -> Option<Response> {
        if let Some((head, bytes)) = self.cache.read(range, needs) {
            assert!(bytes == self.bytes(range), "{range:?}");
            assert!(needs == Needs::Bytes || head == self.head());
            return None;
        }
        let range = self.cache.range_to_fetch(range);
        Some(Response { fill: self.cache.begin_fill()?, range, head: self.head(), bytes: self.bytes(range).to_vec() })
    }

    fn receive(&mut self, response: Option<Response>) {
        let Some(Response { fill, range, head, bytes }) = response else { return };
        self.requests += 1;
        self.fetched_bytes += bytes.len() as u64;
        self.cache.store_bytes(fill, range, head, &bytes, &[Object::Inode(FILE)]);
    }

    fn read(&mut self, range: FileRange) {
        let response = self.begin_read(range, Needs::Bytes);
        self.receive(response);
    }

    fn begin_write(&mut self, command: Command, range: FileRange) -> Vec<Touch> {
        let touches = Touch::of(&command);
        self.cache.begin_queued(&touches);
        self.version += 1;
        self.content.resize(self.content.len().max(range.end() as usize), 0);
        self.content[range.offset as usize..range.end() as usize].fill(self.version as u8);
        touches
    }
}

fn write(FileRange { ino, offset, length }: FileRange) -> Command {
    Command::Write { ino, offset, length }
}

/// Few different ranges, near the borders of pieces and blocks.
fn ranges() -> impl Strategy<Value = FileRange> {
    let within = prop::sample::select(vec![0, 4095, 4096, PIECE_BYTES - 1]);
    let lengths = prop::sample::select(vec![1, 2, 4096, PIECE_BYTES, 2 * PIECE_BYTES]);
    (0..3_u64, within, lengths).prop_map(|(piece, within, length)| range(piece * PIECE_BYTES + within, length))
}

proptest! {
    /// Holds [V1].
    #[test]
    fn a_kept_read_is_current_whatever_overtakes_a_response(steps in prop::collection::vec((0..24, ranges()), 200)) {
        let mut rig = Rig::new(PIECE_BYTES, 256 * MIB);
        let mut responses = Vec::new();
        let mut writes = Vec::new();
        for (kind, at) in steps {
            match kind {
                0 => {
                    rig.tell_of_change();
                    rig.content.resize(at.offset as usize, 0);
                    rig.version += 1;
                }
                1 => {
                    let end = FileRange { offset: rig.head().size, ..at };
                    writes.push(rig.begin_write(Command::Append { ino: FILE, length: at.length }, end));
                }
                2..4 => writes.push(rig.begin_write(write(at), at)),
                4..9 => rig.cache.end_queued(writes.pop().unwrap_or_default()),
                9..12 => responses.extend(rig.begin_read(at, Needs::BytesAndHead)),
                12..15 => rig.receive(responses.pop()),
                _ => rig.read(at),
            }
        }
    }
}

/// Each page of 32 pieces once, and none right after its neighbour.
fn scattered_pages() -> impl Iterator<Item = FileRange> {
    (0..16).flat_map(|page| (1..=32).rev().map(move |piece| range(piece * PIECE_BYTES + page * 7 % 16 * PAGE, PAGE)))
}

#[test]
fn random_reads_of_a_large_or_shared_file_fetch_only_their_bytes() {
    let mut large = Rig::new(200 * MIB, 256 * MIB);
    scattered_pages().chain(scattered_pages()).for_each(|page| large.read(page));
    assert_eq!(large.fetched_bytes, 4 * MIB);

    let mut shared = Rig::new(5 * MIB, 256 * MIB);
    for page in scattered_pages() {
        shared.tell_of_change();
        shared.read(page);
    }
    assert_eq!(shared.fetched_bytes, 4 * MIB);
}

#[test]
fn a_file_that_fits_is_fetched_in_pieces_and_then_only_where_it_was_written() {
    let mut rig = Rig::new(5 * MIB, 256 * MIB);
    for page in scattered_pages() {
        rig.read(page);
        let touches = rig.begin_write(write(page), page);
        rig.cache.end_queued(touches);
    }
    assert_eq!(rig.requests, 2 * 32);
    rig.fetched_bytes = 0;
    scattered_pages().for_each(|page| rig.read(page));
    assert_eq!(rig.fetched_bytes, 15 * 32 * PAGE, "one page of each piece was written before the piece was fetched");
}

#[test]
fn small_reads_in_sequence_fetch_pieces() {
    for (from, length, requests) in [(0, 4096, 8), (0, 1000, 8), (5000, 1000, 9)] {
        let mut rig = Rig::new(200 * MIB, 256 * MIB);
        (from..MIB - length).step_by(length as usize).for_each(|offset| rig.read(range(offset, length)));
        assert_eq!(rig.requests, requests, "from {from}, {length} bytes each");
    }
}

#[test]
fn a_written_block_stays_outdated_when_there_are_too_many_to_remember() {
    let mut rig = Rig::new(PAGE, MIB);
    rig.read(range(1, 10));
    for offset in (0..8 * MIB).step_by(MIB as usize) {
        let touches = rig.begin_write(write(range(offset, MIB)), range(offset, MIB));
        rig.cache.end_queued(touches);
        assert!(rig.cache.read(range(1, 10), Needs::Bytes).is_none());
    }
}

#[test]
fn a_baseline_holds_only_for_bytes_that_nobody_has_written_since() {
    let mut rig = Rig::new(MIB, 256 * MIB);
    let [fetched, written, unchanged] = [1, 3, 5].map(|page| range(page * PAGE, PAGE));
    rig.read(fetched);
    let touches = rig.begin_write(write(written), written);
    rig.cache.end_queued(touches);
    rig.begin_write(write(fetched), fetched);
    assert!(rig.cache.baseline(unchanged).is_some());
    for other in [fetched, written, range(MIB - 1, 2)] {
        assert!(rig.cache.baseline(other).is_none(), "{other:?}");
    }
    rig.tell_of_change();
    assert!(rig.cache.baseline(unchanged).is_none());
}
