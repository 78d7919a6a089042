//! Write-behind, as plain data: a client borrows inodes, changes them in its memory, and sends the changes later.
//!
//! The borrowed inodes of a session are its *delegation*, and the session is their *holder*. A [`Grant`] adds inodes to
//! the delegation. If another client needs one of them, its request is [`Blocked`], and the delegation is *recalled*:
//! the holder sends its remaining changes, and returns all inodes.

use super::types::{Ino, LogIndex, SessionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first format of the state that has delegations.
pub const DELEGATIONS_FORMAT: u32 = 9;
/// The first format in which a silent holder keeps a delegation that nobody needs, and in which losses are recorded.
pub const COURTESY_FORMAT: u32 = 11;

/// A request to add inodes to the delegation of a session. A grant never waits: it leaves out each inode that the
/// session cannot borrow now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub inodes: Vec<Ino>,
    /// The newest format whose rules the client can predict.
    pub format: u32,
    /// How long the session may be silent before the delegation ends.
    pub lifetime_ns: u64,
    /// The directory to which the client's certificate is scoped, if any. The client's node has looked the directory
    /// up.
    pub within: Option<Ino>,
}

/// The delegation that must end before a request can be executed, and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// Identifies the delegation, by the entry with its first grant. A request may also wait for a lock of a silent
    /// mount that has no delegation. Then this is the entry that has opened the session of that mount.
    pub delegation: LogIndex,
    pub cause: Cause,
}

/// Why a delegation must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Another client needs this inode.
    Inode(Ino),
    /// The whole tree is read at one index, for a view or a snapshot.
    View,
    /// A quota or the disks are nearly full.
    Space,
    /// The format of the state is about to rise.
    Upgrade,
    /// A node stops, and the others may follow. No client waits, so a silent holder keeps its delegation. Since format
    /// 11.
    Shutdown,
    /// A file is due to expire. As with `Shutdown`, no client waits. Since format 16.
    Expiry,
}

/// A delegation, for operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationEntry {
    pub session: SessionId,
    /// The number of borrowed inodes.
    pub inodes: u32,
    /// The path of the oldest borrowed inode.
    pub path: Bytes,
    /// The path for which another client waits.
    pub awaited: Option<Bytes>,
}
