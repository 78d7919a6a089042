//! The entries that the log stores.

use bytes::Bytes;

/// Identity of an entry, with the fields of openraft's `LogId`. The first entry has `index` 0.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, serde::Serialize, serde::Deserialize)]
pub struct EntryId {
    pub term: u64,
    /// The leader that proposed the entry.
    pub node: u64,
    pub index: u64,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Entry {
    pub id: EntryId,
    /// Everything of the entry except its id and its body, as the module `raft` has encoded it.
    pub command: Bytes,
    pub body: Body,
}

#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Body {
    Bytes(Bytes),
    /// Not loaded; the length in bytes.
    Absent(u32),
}
