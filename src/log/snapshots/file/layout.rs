//! The names and the bytes of the files of Raft snapshots.
//!
//! A snapshot can be large, so it is streamed as a sequence of opaque *items*, each with a checksum. The first item,
//! the *meta*, is the caller's description of the snapshot. The header has the same length and the same format version
//! as that of a segment. Offsets and lengths are in bytes, and numbers are little-endian:
//!
//! ```text
//! part     offset  length  content
//! header        0       8  "keelsnap"
//!               8       4  the format version
//!              12       4  zeros
//!              16      24  the term, the node and the index of the last entry, 8 bytes each
//!              40      20  zeros
//!              60       4  CRC32C of the bytes 0..60 of the header
//! item          0       4  the length n of the content
//!               4       4  CRC32C of the content
//!               8       n  the content
//! end           0       4  0xffffffff
//!               4       4  CRC32C of the bytes 8..20 of the end
//!               8       8  the number of items, without the meta
//!              16       4  CRC32C of the whole file before the end
//! ```

use bytes::Bytes;

use crate::entry::EntryId;
use crate::segment::format::{FORMAT, HEADER_BYTES, HeaderError, get_u32, get_u64, put_u32, put_u64};

pub const ITEM_BYTES_MAX: usize = 8 << 20;
const MAGIC: &[u8; 8] = b"keelsnap";
/// Stands where a further item would have its length.
pub(super) const END: u32 = u32::MAX;
pub(super) const END_BYTES: u64 = 20;
pub(super) const ITEM_HEADER_BYTES: usize = 8;
pub(super) const BUFFER_BYTES: usize = 1 << 20;

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotId {
    /// The last entry that it covers.
    pub last: EntryId,
    pub meta: Bytes,
}

pub(super) fn snapshot_name(index: u64) -> String {
    format!("snapshot-{index:020}")
}

/// Whether this is the name of a finished snapshot.
pub fn is_snapshot(name: &str) -> bool {
    snapshot_index(name).is_some()
}

pub(super) fn snapshot_index(name: &str) -> Option<u64> {
    let index = name.strip_prefix("snapshot-")?.parse().ok()?;
    (snapshot_name(index) == name).then_some(index)
}

/// The temporary name of a snapshot of this node's own state.
pub fn own_name(last: EntryId) -> String {
    format!("{}.tmp", snapshot_name(last.index))
}

/// Like [`own_name`], for a snapshot from another node. The node may be writing one of its own at the same time.
pub fn received_name(last: EntryId) -> String {
    format!("received-{:020}.tmp", last.index)
}

pub(super) fn encode_header(last: EntryId) -> [u8; HEADER_BYTES] {
    let mut bytes = [0; HEADER_BYTES];
    bytes[..8].copy_from_slice(MAGIC);
    put_u32(&mut bytes, 8, FORMAT);
    put_u64(&mut bytes, 16, last.term);
    put_u64(&mut bytes, 24, last.node);
    put_u64(&mut bytes, 32, last.index);
    let crc = crc32c::crc32c(&bytes[..60]);
    put_u32(&mut bytes, 60, crc);
    bytes
}

pub(super) fn decode_header(bytes: &[u8]) -> Result<EntryId, HeaderError> {
    if &bytes[..8] != MAGIC {
        return Err(HeaderError::Invalid("not a snapshot of keelfs"));
    }
    if get_u32(bytes, 60) != crc32c::crc32c(&bytes[..60]) {
        return Err(HeaderError::Invalid("checksum mismatch in the snapshot header"));
    }
    match get_u32(bytes, 8) {
        FORMAT => Ok(EntryId { term: get_u64(bytes, 16), node: get_u64(bytes, 24), index: get_u64(bytes, 32) }),
        found => Err(HeaderError::Version(found)),
    }
}
