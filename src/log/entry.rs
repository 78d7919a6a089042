//! The entries that the log stores.

use bytes::Bytes;

/// Identity of an entry, with the fields of openraft's `LogId`. The first entry has `index` 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct EntryId {
    pub term: u64,
    /// The leader that proposed it.
    pub node: u64,
    pub index: u64,
}

/// One entry. The log does not interpret `command`, which `raft` encodes (payload kind, stamp, request), nor `body`,
/// the bulk data.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: EntryId,
    pub command: Bytes,
    pub body: Body,
}

/// The body of an entry, or only its length if the reader did not ask for the bytes.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Bytes(Bytes),
    /// Not loaded; the length in bytes.
    Absent(u32),
}
