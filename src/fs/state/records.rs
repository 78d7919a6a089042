//! The small records that the state keeps in its maps.

use crate::{ClusterTime, Ino, LogIndex, NodeStart, Sequence};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A directory entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dentry {
    pub(crate) ino: Ino,
    /// The *cookie* is the position of the entry in listings. An entry keeps it as long as it exists, and a new entry
    /// gets a higher one.
    pub(crate) cookie: u64,
}

/// An *extent* maps a range of a file to its data in the body of a log entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub(crate) length: u32,
    /// The entry whose body has the data.
    pub(crate) index: LogIndex,
    /// Where the data starts in the body.
    pub(crate) offset: u32,
}

impl Extent {
    /// The offset in the file at which the extent ends, if it begins at `start`.
    pub(crate) fn end(&self, start: u64) -> u64 {
        start.saturating_add(u64::from(self.length))
    }

    /// Cut the extent, which begins at the file offset `start`, to the range `from..to` of the file. Returns the
    /// remaining part with its file offset, or `None` if nothing remains.
    pub(crate) fn clip(&self, start: u64, from: u64, to: u64) -> Option<(u64, Extent)> {
        let part_start = start.max(from);
        let part_end = self.end(start).min(to);
        if part_end <= part_start {
            return None;
        }
        let length = u32::try_from(part_end.saturating_sub(part_start)).ok()?;
        let skipped = u32::try_from(part_start.saturating_sub(start)).ok()?;
        Some((part_start, Extent { length, offset: self.offset.saturating_add(skipped), ..*self }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The client's description of itself, for users.
    pub(crate) label: Arc<str>,
    /// The cluster time of the last request that has renewed the session.
    pub(crate) last_seen: ClusterTime,
    /// See [`Request::first_outstanding`](crate::Request::first_outstanding).
    pub(crate) first_outstanding: Sequence,
    /// How many replies the state keeps for the session.
    pub(crate) kept: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// If not, only the id of the node has been allocated.
    pub(crate) member: bool,
    /// The last known start of the node's process.
    pub(crate) start: Option<NodeStart>,
    /// The node's log is known to be durable up to here.
    pub(crate) holds: LogIndex,
}
