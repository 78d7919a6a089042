//! The values in requests and responses about files, leases and events.

use keelfs_fs::{Answer, Event, Ino, LogIndex, Object, Refusal};
use serde::{Deserialize, Serialize};

/// How fresh an answer must be.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// It reflects every command that completed before the query began.
    Linearizable,
    /// It reflects what the node has applied, which may be old.
    Nearest,
    /// As `Linearizable`, and a majority confirms it.
    Confirmed,
}

/// The version and the size of a file at one log index.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub version: LogIndex,
    /// Bytes of the whole file.
    pub size: u64,
}

/// A range of a file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct FileRange {
    pub ino: Ino,
    pub offset: u64,
    pub length: u32,
}

impl FileRange {
    pub fn end(self) -> u64 {
        self.offset.saturating_add(self.length.into())
    }

    /// How many of these bytes the file has.
    pub fn bytes_in(self, file: Head) -> usize {
        file.size.saturating_sub(self.offset).min(self.length.into()) as usize
    }
}

/// A range of an entry's body.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct BodyPart {
    pub index: LogIndex,
    pub offset: u32,
    pub length: u32,
}

/// How much the cluster can store.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

/// What a client is to drop. `None`: all that it keeps.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invalidation {
    pub through: u64,
    pub objects: Option<Vec<Object>>,
}

/// What a client that keeps answers has to drop, and how long it may keep the others.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    pub invalidation: Invalidation,
    /// Counted from when the client sent its request. 0: it may keep nothing.
    pub lease_us: u64,
}

/// An answer, and whether the client may keep it.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasedAnswer {
    pub answer: Result<Answer, Refusal>,
    /// The client may keep the answer until one of these objects is touched. `None`: it may not.
    pub dependencies: Option<Vec<Object>>,
    /// The inodes in the answer that have no extended attributes.
    pub without_xattrs: Vec<Ino>,
}

/// The same for the bytes of a file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasedHead {
    pub head: Head,
    pub dependencies: Option<Vec<Object>>,
}

/// All events for one watcher, of whole entries.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Events {
    pub events: Vec<Event>,
    /// The last entry that was examined.
    pub through: LogIndex,
}

/// Why a node has no events after an entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gap {
    /// It has only those after this later entry.
    Gone { oldest: LogIndex },
    /// The log ends before it.
    Future { newest: LogIndex },
}

/// The files that programs have open on one mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFiles {
    pub label: String,
    pub files: Vec<Ino>,
}
