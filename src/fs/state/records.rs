//! The small records that the replicated state keeps in its maps: directory entries, extents, sessions and nodes.

use crate::{ClusterTime, Ino, LogIndex, NodeStart, Sequence};
use serde::{Deserialize, Serialize};
use std::sync::Arc;

/// A directory entry. Its key in the map is the directory and the name.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Dentry {
    pub(crate) ino: Ino,
    /// Position of the entry in listings of the directory.
    pub(crate) cookie: u64,
}

/// A range of a file whose data is in the *body* of a log entry: the raw bytes that follow the entry's command. Its key
/// in the map is the file and the offset in that file.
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

/// The session of one client.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Session {
    /// The client's description of itself, for users.
    pub(crate) label: Arc<str>,
    /// The cluster time of the last request that has renewed the session.
    pub(crate) last_seen: ClusterTime,
    /// The client numbers its requests. This is the lowest number of a request whose reply the client may still need.
    pub(crate) first_outstanding: Sequence,
    /// How many replies the state keeps for the session, in case the client repeats a request.
    pub(crate) kept: u32,
}

/// What the cluster knows about one of its nodes.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct NodeRecord {
    /// Whether the node is a member. If not, only its id has been allocated.
    pub(crate) member: bool,
    /// The last known start of the node's process.
    pub(crate) start: Option<NodeStart>,
    /// The node's log is known to be durable up to here. A node that starts with a shorter log has lost entries, and is
    /// rejected.
    pub(crate) holds: LogIndex,
}
