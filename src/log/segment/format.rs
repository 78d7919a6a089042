//! The bytes of a segment.
//!
//! A record has a header, a table of checksums, a command and a body. The header and the table are together the *head*.
//! In records other than entries, the command holds the record's own data, such as a vote.
//!
//! The layout gives the offset and the length of each field. All numbers are little-endian.
//!
//! ```text
//! segment   header 64 │ State record │ records … │ Seal record │ unused … │ trailer 64 (only once sealed)
//!
//! header    0  8  "keelseg\0"               record    0  4  "kREC"
//!           8  4  format version                      4  4  sequence of the segment
//!          12  4  sequence of the segment             8  1  kind
//!          16  8  salt                                9  7  zero
//!          24  8  bytes of the file                  16  8  term  ┐
//!          32  8  index that is expected next        24  8  node  ├ id (see below)
//!          40 20  zero                               32  8  index ┘
//!          60  4  CRC32C of 0..60                    40  4  durable: bytes of this segment synced before this write
//!                                                    44  4  bytes of the command
//! trailer   0  8  "keelseal"                         48  4  bytes of the body
//!           8  4  sequence                           52  4  CRC32C of the command
//!          12  4  offset of the Seal record          56  4  control records in this segment, this one included
//!          16 44  zero                               60  4  CRC32C of salt, sequence, offset, 0..60, table
//!          60  4  CRC32C of salt, 0..60              64 4n  table: CRC32C of each 16 KiB of the body
//!                                                           command │ zeros │ body │ zeros to 64
//! ```
//!
//! The *id* of an Entry or Repair record is that of its entry. An Import record has only the index of the entry to
//! which its body belongs. A Truncate record has the id of the last entry that it keeps. In all other records, the id
//! is zero.
//!
//! Records start at multiples of 64 bytes and never cross segments. A body of 64 KiB or more starts at a multiple of 4
//! KiB, so that a hole can be punched in its place.
//!
//! A segment may contain bytes that only look like records: the file may be reused from an older segment, and a user
//! may store a copy of a segment in keelfs. So, as in SQLite's WAL, each new segment has another random *salt*. A
//! record from another segment, or from another place in the same segment, then has a wrong checksum.
//!
//! Two fields of a record tell recovery about the records before it. For example, the record at offset 4096 is damaged:
//!
//! * If a later record has `durable` 8192, the damaged record was synced, and is no torn write. `durable` is an offset
//!   and not a log index. So it works for all kinds of records, also for votes, and also if the damaged header no
//!   longer shows its index.
//! * A peer can replace a lost entry, but not a lost *control record*: a vote, a truncation, a purge, or a State or
//!   Seal record. If the record before the damage and the entry after it both have the count 3, the damaged range held
//!   no control record.

use std::ops::Range;

use crate::entry::{Body, Entry, EntryId};
use crate::error::StorageError;
use keelfs_base::limits::BODY_CHECKSUM_BYTES;

/// The segment and snapshot format that this build writes, and the only one that it reads.
pub const FORMAT: u32 = 2;
/// Bytes of a segment header, a record header and a trailer.
pub const HEADER_BYTES: usize = 64;
pub const RECORD_ALIGN: u64 = 64;
/// Bodies of at least this size are aligned, and their space is released when they are no longer needed.
pub const LARGE_BODY_BYTES: u32 = 64 << 10;
const LARGE_BODY_ALIGN: u64 = 4 << 10;
pub const ROW_BYTES: usize = 40;
/// Every offset in a segment, including its end, must fit into 32 bits.
pub const SEGMENT_BYTES_MAX: u64 = 1 << 31;

/// No log reaches this index, and arithmetic on smaller indexes does not overflow.
const INDEX_MAX: u64 = 1 << 62;

const SEGMENT_MAGIC: &[u8; 8] = b"keelseg\0";
const TRAILER_MAGIC: &[u8; 8] = b"keelseal";
const RECORD_MAGIC: &[u8; 4] = b"kREC";

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum RecordKind {
    Entry = 1,
    /// A copy of a body from a peer, or a body that compaction has moved.
    Import = 2,
    /// How far the log is known to be committed.
    Mark = 3,
    /// The node's Raft vote, which replaces the previous one.
    Vote = 4,
    /// Removes the entries above the given one.
    Truncate = 5,
    /// Removes the entries up to the given one from the Raft log.
    Purge = 6,
    /// The first record of every segment. It repeats the current vote, and the last committed, the last appended and
    /// the last purged entry, so that older segments can be removed.
    State = 7,
    /// The last record of a full segment, with its [`SealRow`]s.
    Seal = 8,
    /// An intact copy of an entry of the Raft log, received from a peer. It replaces the damaged record of that entry.
    Repair = 9,
}

impl RecordKind {
    fn from_byte(byte: u8) -> Option<RecordKind> {
        use RecordKind::*;
        [Entry, Import, Mark, Vote, Truncate, Purge, State, Seal, Repair].into_iter().find(|kind| *kind as u8 == byte)
    }

    pub fn is_control(self) -> bool {
        !matches!(self, RecordKind::Entry | RecordKind::Import | RecordKind::Mark | RecordKind::Repair)
    }

    pub fn has_seal_row(self) -> bool {
        matches!(self, RecordKind::Entry | RecordKind::Import | RecordKind::Truncate | RecordKind::Repair)
    }
}

/// The header of a segment. A file that is recycled gets a new header, with another sequence and salt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SegmentHeader {
    pub sequence: u32,
    pub salt: u64,
    /// The size of the file.
    pub bytes: u64,
    /// The log index that was next when the segment was created.
    pub next_index: u64,
}

#[derive(Debug, PartialEq, Eq)]
pub enum HeaderError {
    Invalid(&'static str),
    Version(u32),
}

impl HeaderError {
    pub fn into_error(self, file: String) -> StorageError {
        match self {
            HeaderError::Invalid(what) => StorageError::Damaged { file, offset: 0, index: None, what: what.into() },
            HeaderError::Version(found) => StorageError::Format { file, found, reads: FORMAT },
        }
    }
}

impl SegmentHeader {
    pub fn encode(&self) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(SEGMENT_MAGIC);
        put_u32(&mut bytes, 8, FORMAT);
        put_u32(&mut bytes, 12, self.sequence);
        put_u64(&mut bytes, 16, self.salt);
        put_u64(&mut bytes, 24, self.bytes);
        put_u64(&mut bytes, 32, self.next_index);
        let crc = crc32c::crc32c(&bytes[..60]);
        put_u32(&mut bytes, 60, crc);
        bytes
    }

    /// Checks the checksum before the version, so that a flipped bit is reported as damage and not as another version.
    pub fn decode(bytes: &[u8; HEADER_BYTES]) -> Result<SegmentHeader, HeaderError> {
        if &bytes[..8] != SEGMENT_MAGIC {
            return Err(HeaderError::Invalid("not a segment of keelfs"));
        }
        if get_u32(bytes, 60) != crc32c::crc32c(&bytes[..60]) {
            return Err(HeaderError::Invalid("checksum mismatch in the segment header"));
        }
        match get_u32(bytes, 8) {
            FORMAT => {}
            found => return Err(HeaderError::Version(found)),
        }
        let header = SegmentHeader {
            sequence: get_u32(bytes, 12),
            salt: get_u64(bytes, 16),
            bytes: get_u64(bytes, 24),
            next_index: get_u64(bytes, 32),
        };
        if header.bytes > SEGMENT_BYTES_MAX {
            return Err(HeaderError::Invalid("invalid segment size"));
        }
        Ok(header)
    }

    pub fn trailer(&self, seal_offset: u32) -> [u8; HEADER_BYTES] {
        let mut bytes = [0; HEADER_BYTES];
        bytes[..8].copy_from_slice(TRAILER_MAGIC);
        put_u32(&mut bytes, 8, self.sequence);
        put_u32(&mut bytes, 12, seal_offset);
        let crc = self.trailer_crc(&bytes);
        put_u32(&mut bytes, 60, crc);
        bytes
    }

    /// The offset of the Seal record, if these bytes are a valid trailer of this segment.
    pub fn read_trailer(&self, bytes: &[u8; HEADER_BYTES]) -> Option<u32> {
        let is_valid = &bytes[..8] == TRAILER_MAGIC && get_u32(bytes, 60) == self.trailer_crc(bytes);
        is_valid.then(|| get_u32(bytes, 12))
    }

    fn trailer_crc(&self, bytes: &[u8; HEADER_BYTES]) -> u32 {
        crc32c::crc32c_append(crc32c::crc32c(&self.salt.to_le_bytes()), &bytes[..60])
    }
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Position {
    /// The sequence of the segment. Sequences begin at 1, so 0 means that the record is not written yet.
    pub segment: u32,
    pub offset: u32,
    pub command_bytes: u32,
    pub body_bytes: u32,
}

impl Position {
    pub fn unwritten(entry: &Entry) -> Position {
        let body_bytes = match &entry.body {
            Body::Bytes(body) => body.len() as u32,
            Body::Absent(length) => *length,
        };
        Position { command_bytes: entry.command.len() as u32, body_bytes, ..Position::default() }
    }

    pub fn is_written(&self) -> bool {
        self.segment != 0
    }

    pub fn head_bytes(&self) -> usize {
        HEADER_BYTES + table_bytes(self.body_bytes)
    }

    /// The offset of the command in the segment.
    pub fn command_at(&self) -> u64 {
        self.offset as u64 + self.head_bytes() as u64
    }

    /// The offset of the body in the segment.
    pub fn body_at(&self) -> u64 {
        let end = self.command_at() + self.command_bytes as u64;
        if self.body_bytes >= LARGE_BODY_BYTES { end.next_multiple_of(LARGE_BODY_ALIGN) } else { end }
    }

    pub fn command_in_record(&self) -> Range<usize> {
        self.head_bytes()..self.head_bytes() + self.command_bytes as usize
    }

    pub fn body_in_record(&self) -> usize {
        (self.body_at() - self.offset as u64) as usize
    }

    pub fn body_end(&self) -> u64 {
        self.body_at() + self.body_bytes as u64
    }

    /// Where the next record starts.
    pub fn end(&self) -> u64 {
        self.body_end().next_multiple_of(RECORD_ALIGN)
    }

    /// Bytes of the whole record, with its padding.
    pub fn record_bytes(&self) -> u64 {
        self.end() - self.offset as u64
    }
}

pub fn table_bytes(body_bytes: u32) -> usize {
    4 * (body_bytes as usize).div_ceil(BODY_CHECKSUM_BYTES)
}

/// The header of a record, without its own checksum.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RecordHeader {
    pub kind: RecordKind,
    pub id: EntryId,
    pub durable: u32,
    pub controls: u32,
    pub command_bytes: u32,
    pub body_bytes: u32,
    pub command_crc: u32,
}

pub const NO_ID: EntryId = EntryId { term: 0, node: 0, index: 0 };

/// Append the head of a record at `offset` to `out`.
pub fn encode_record(segment: &SegmentHeader, offset: u32, record: &RecordHeader, body: &[u8], out: &mut Vec<u8>) {
    let start = out.len();
    out.resize(start + HEADER_BYTES, 0);
    for block in body.chunks(BODY_CHECKSUM_BYTES) {
        out.extend_from_slice(&crc32c::crc32c(block).to_le_bytes());
    }

    let head = &mut out[start..];
    head[..4].copy_from_slice(RECORD_MAGIC);
    put_u32(head, 4, segment.sequence);
    head[8] = record.kind as u8;
    put_u64(head, 16, record.id.term);
    put_u64(head, 24, record.id.node);
    put_u64(head, 32, record.id.index);
    put_u32(head, 40, record.durable);
    put_u32(head, 44, record.command_bytes);
    put_u32(head, 48, record.body_bytes);
    put_u32(head, 52, record.command_crc);
    put_u32(head, 56, record.controls);
    let crc = record_crc(segment, offset, head);
    put_u32(head, 60, crc);
}

fn record_crc(segment: &SegmentHeader, offset: u32, head: &[u8]) -> u32 {
    let mut seed = [0; 16];
    put_u64(&mut seed, 0, segment.salt);
    put_u32(&mut seed, 8, segment.sequence);
    put_u32(&mut seed, 12, offset);
    let crc = crc32c::crc32c_append(crc32c::crc32c(&seed), &head[..60]);
    crc32c::crc32c_append(crc, &head[HEADER_BYTES..])
}

/// Verifies no checksum.
pub fn has_record_magic(segment: &SegmentHeader, head: &[u8]) -> bool {
    head.len() >= HEADER_BYTES && &head[..4] == RECORD_MAGIC && get_u32(head, 4) == segment.sequence
}

/// The position of the record with this header, if it fits in the segment.
pub fn unverified_position(segment: &SegmentHeader, offset: u32, head: &[u8]) -> Option<Position> {
    if !has_record_magic(segment, head) {
        return None;
    }
    let position =
        Position { segment: segment.sequence, offset, command_bytes: get_u32(head, 44), body_bytes: get_u32(head, 48) };
    (position.end() <= segment.bytes).then_some(position)
}

/// Verify and decode a head. `head` must hold nothing else.
pub fn decode_record(segment: &SegmentHeader, offset: u32, head: &[u8]) -> Option<RecordHeader> {
    let position = unverified_position(segment, offset, head)?;
    if head.len() != position.head_bytes() || get_u32(head, 60) != record_crc(segment, offset, head) {
        return None;
    }
    let kind = RecordKind::from_byte(head[8])?;
    let id = EntryId { term: get_u64(head, 16), node: get_u64(head, 24), index: get_u64(head, 32) };
    Some(RecordHeader {
        kind,
        id: checked_id(kind, id)?,
        durable: get_u32(head, 40),
        controls: get_u32(head, 56),
        command_bytes: position.command_bytes,
        body_bytes: position.body_bytes,
        command_crc: get_u32(head, 52),
    })
}

/// The index in the id of a truncation that keeps no entry.
pub const KEEPS_NOTHING: u64 = u64::MAX;

/// The id, unless its index is so large that no writer could have written it.
fn checked_id(kind: RecordKind, id: EntryId) -> Option<EntryId> {
    let keeps_nothing = kind == RecordKind::Truncate && id.index == KEEPS_NOTHING;
    (id.index <= INDEX_MAX || keeps_nothing).then_some(id)
}

/// The number of the first block that does not match the checksum table in `head`. `blocks` holds 16 KiB blocks of a
/// body, from block number `first` on.
pub fn corrupt_block(head: &[u8], first: usize, blocks: &[u8]) -> Option<usize> {
    let table = &head[HEADER_BYTES..];
    for (number, block) in (first..).zip(blocks.chunks(BODY_CHECKSUM_BYTES)) {
        let stored_crc = table.get(4 * number..4 * number + 4);
        if stored_crc.is_none_or(|crc| crc != crc32c::crc32c(block).to_le_bytes()) {
            return Some(number);
        }
    }
    None
}

pub fn is_body_intact(head: &[u8], body: &[u8]) -> bool {
    corrupt_block(head, 0, body).is_none()
}

/// One row of a Seal record. Offsets and lengths:
///
/// ```text
/// 0 8 index │ 8 8 term │ 16 8 node │ 24 4 offset │ 28 4 command bytes │ 32 4 body bytes │ 36 1 kind │ 37 3 zero
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SealRow {
    pub kind: RecordKind,
    pub id: EntryId,
    pub position: Position,
}

impl SealRow {
    pub fn encode(&self, out: &mut Vec<u8>) {
        let mut bytes = [0; ROW_BYTES];
        put_u64(&mut bytes, 0, self.id.index);
        put_u64(&mut bytes, 8, self.id.term);
        put_u64(&mut bytes, 16, self.id.node);
        put_u32(&mut bytes, 24, self.position.offset);
        put_u32(&mut bytes, 28, self.position.command_bytes);
        put_u32(&mut bytes, 32, self.position.body_bytes);
        bytes[36] = self.kind as u8;
        out.extend_from_slice(&bytes);
    }

    pub fn decode(segment: &SegmentHeader, bytes: &[u8]) -> Option<SealRow> {
        if bytes.len() != ROW_BYTES {
            return None;
        }
        let position = Position {
            segment: segment.sequence,
            offset: get_u32(bytes, 24),
            command_bytes: get_u32(bytes, 28),
            body_bytes: get_u32(bytes, 32),
        };
        if position.end() > segment.bytes {
            return None;
        }
        let id = EntryId { index: get_u64(bytes, 0), term: get_u64(bytes, 8), node: get_u64(bytes, 16) };
        let kind = RecordKind::from_byte(bytes[36])?;
        Some(SealRow { kind, id: checked_id(kind, id)?, position })
    }
}

/// The content of a State record. Encoded as three optional ids (1 + 24 bytes each), a byte that is 1 if there is a
/// vote, and the vote.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RecordedState {
    pub purged: Option<EntryId>,
    pub committed: Option<EntryId>,
    pub last: Option<EntryId>,
    pub vote: Option<bytes::Bytes>,
}

/// Bytes of an optional id.
pub const ID_BYTES: usize = 25;

#[derive(Debug)]
pub struct Undecodable;

impl RecordedState {
    pub fn encode(&self) -> Vec<u8> {
        // The capacity is an estimate.
        let mut out = Vec::with_capacity(4 * ID_BYTES);
        for id in [self.purged, self.committed, self.last] {
            out.extend_from_slice(&encode_id(id));
        }
        out.push(self.vote.is_some() as u8);
        out.extend_from_slice(self.vote.as_deref().unwrap_or_default());
        out
    }

    pub fn decode(bytes: &[u8]) -> Result<RecordedState, Undecodable> {
        let Some([has_vote, vote @ ..]) = bytes.get(3 * ID_BYTES..) else { return Err(Undecodable) };
        Ok(RecordedState {
            purged: decode_id(&bytes[..ID_BYTES])?,
            committed: decode_id(&bytes[ID_BYTES..2 * ID_BYTES])?,
            last: decode_id(&bytes[2 * ID_BYTES..3 * ID_BYTES])?,
            vote: (*has_vote == 1).then(|| bytes::Bytes::copy_from_slice(vote)),
        })
    }
}

/// Encode an optional id: a byte that is 1 if there is an id, then term, node and index.
pub fn encode_id(id: Option<EntryId>) -> [u8; ID_BYTES] {
    let mut bytes = [0; ID_BYTES];
    if let Some(id) = id {
        bytes[0] = 1;
        put_u64(&mut bytes, 1, id.term);
        put_u64(&mut bytes, 9, id.node);
        put_u64(&mut bytes, 17, id.index);
    }
    bytes
}

pub fn decode_id(bytes: &[u8]) -> Result<Option<EntryId>, Undecodable> {
    if bytes.len() != ID_BYTES {
        return Err(Undecodable);
    }
    match bytes[0] {
        0 => Ok(None),
        1 => {
            let id = EntryId { term: get_u64(bytes, 1), node: get_u64(bytes, 9), index: get_u64(bytes, 17) };
            if id.index <= INDEX_MAX { Ok(Some(id)) } else { Err(Undecodable) }
        }
        _ => Err(Undecodable),
    }
}

pub fn put_u32(bytes: &mut [u8], at: usize, value: u32) {
    bytes[at..at + 4].copy_from_slice(&value.to_le_bytes());
}

pub fn put_u64(bytes: &mut [u8], at: usize, value: u64) {
    bytes[at..at + 8].copy_from_slice(&value.to_le_bytes());
}

pub fn get_u32(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

pub fn get_u64(bytes: &[u8], at: usize) -> u64 {
    get_u32(bytes, at) as u64 | (get_u32(bytes, at + 4) as u64) << 32
}
