//! The values in requests and responses about files, leases and events.

use keelfs_fs::{Answer, Event, Ino, LogIndex, Object, Refusal};
use serde::{Deserialize, Serialize};
use std::time::Duration;

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Freshness {
    /// The answer reflects every command that completed before the query began.
    Linearizable,
    /// The answer reflects what the asked node has applied, which may be old.
    Nearest,
    /// As `Linearizable`, but without relying on leases: a majority confirms that the leader still leads.
    Confirmed,
}

/// The version and the size that a file had when a node read from it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Head {
    pub version: LogIndex,
    pub size: u64,
}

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

    /// How many bytes of this range lie before the end of the file.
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

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Capacity {
    pub total_bytes: u64,
    pub free_bytes: u64,
}

/// What a client with a lease must drop from its cache.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Invalidation {
    /// The invalidation covers the log entries up to this index. The client confirms it by sending this index as
    /// `dropped` in its next [`RenewLease`](crate::RenewLease).
    pub through: u64,
    /// The objects that log entries have touched. `None`: the client must drop everything.
    pub objects: Option<Vec<Object>>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Renewal {
    pub invalidation: Invalidation,
    /// Counted from when the client sent its request. 0: the client has got no lease, and may cache nothing.
    pub lease_us: u64,
}

/// Lets a client estimate how long its lease delays the changes of other clients. This is the body of the response with
/// a [`Renewal`]. Earlier releases neither send nor read it.
#[doc(hidden)]
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeaseCost {
    /// How long the request has waited at the node. Only clients of 0.11.0 use this, to measure their distance.
    pub held: Duration,
    /// How long the node's own leases have delayed changes, since the start of its process. This counts too, because a
    /// client's lease makes its node keep a lease.
    pub node_total: Duration,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasedAnswer {
    pub answer: Result<Answer, Refusal>,
    /// `None`: the answer must not be cached.
    pub dependencies: Option<Vec<Object>>,
    /// The inodes in the answer that have no extended attributes. This saves the client the queries for them.
    pub without_xattrs: Vec<Ino>,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LeasedHead {
    pub head: Head,
    /// `None`: the bytes must not be cached.
    pub dependencies: Option<Vec<Object>>,
}

/// The events of one log entry are never split between two responses.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Events {
    pub events: Vec<Event>,
    /// The last log entry that the node has examined for events. The watcher continues after it.
    pub through: LogIndex,
}

/// Why a node cannot return the events after the requested log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Gap {
    /// The node has only the events after the entry `oldest`.
    Gone { oldest: LogIndex },
    /// The log ends at `newest`.
    Future { newest: LogIndex },
}

/// The files that programs have open on one mount.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct OpenFiles {
    pub label: String,
    /// A file that is open only for reading is listed twice. A mount of 0.12.0 lists each file once.
    pub files: Vec<Ino>,
}
