//! Items of the state's maps, other than inodes and locks.

use crate::{ClusterTime, Ino, LogIndex, NodeStart, Sequence};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A directory entry. Directory and name are its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dentry {
    pub(crate) ino: Ino,
    /// Position of the entry in listings of the directory.
    pub(crate) cookie: u64,
}

/// A range of a file whose data is in the body of a log entry. File and offset are its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Extent {
    pub(crate) length: u32,
    pub(crate) index: LogIndex,
    /// Start of the range in the body.
    pub(crate) offset: u32,
}

impl Extent {
    pub(crate) fn end(&self, start: u64) -> u64 {
        start.saturating_add(u64::from(self.length))
    }

    /// The part of an extent at `start` that is within `from..to`, with the start of that part. `None` if there is
    /// none.
    pub(crate) fn clip(&self, start: u64, from: u64, to: u64) -> Option<(u64, Extent)> {
        let (first, last) = (start.max(from), self.end(start).min(to));
        let length = u32::try_from(last.checked_sub(first)?).ok().filter(|length| *length > 0)?;
        let skipped = u32::try_from(first.saturating_sub(start)).ok()?;
        Some((first, Extent { length, offset: self.offset.saturating_add(skipped), ..*self }))
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    pub(crate) label: Arc<str>,
    /// Cluster time of its last request.
    pub(crate) last_seen: ClusterTime,
    pub(crate) first_outstanding: Sequence,
    /// Number of replies that are kept for it.
    pub(crate) kept: u32,
}

/// What the cluster knows about one of its nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Whether the node is a member. If not, only its id has been allocated.
    pub(crate) member: bool,
    /// The last known start.
    pub(crate) start: Option<NodeStart>,
    /// The node's log is known to be durable up to here.
    pub(crate) holds: LogIndex,
}
