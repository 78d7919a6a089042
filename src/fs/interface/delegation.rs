//! The types with which clients and the state machine agree on write-behind: a client borrows inodes, changes them in
//! its memory, and sends the changes later.
//!
//! The borrowed inodes of a session are its *delegation*, and the session is their *holder*. A [`Grant`] adds inodes to
//! the delegation. If another client needs one of them, its request is [`Blocked`], and the delegation is *recalled*:
//! the holder sends its remaining changes, and returns all inodes.

use super::types::{Ino, LogIndex, SessionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first *format*, or version of the replicated state, that has delegations.
pub const DELEGATIONS_FORMAT: u32 = 9;
/// The first format with *courtesy*: a silent holder keeps its delegation as long as no other client needs the inodes.
/// From this format on, the cluster also records each delegation that ends without being returned.
pub const COURTESY_FORMAT: u32 = 11;

/// A request to add inodes to the delegation of a session. A grant never waits: it leaves out each inode that the
/// session cannot borrow now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub inodes: Vec<Ino>,
    /// The newest format of the state that the client knows. The client must predict the results of its changes, so it
    /// gets no delegation if the state has a newer format.
    pub format: u32,
    /// How long the session may be silent before the delegation ends. With courtesy, the delegation lasts longer if no
    /// other client needs the inodes.
    pub lifetime_ns: u64,
    /// The directory to which the client's certificate is scoped, if any. Only inodes within it are granted. The
    /// certificate has a path, which the client's node has resolved to this inode.
    pub within: Option<Ino>,
}

/// Says that a request cannot be executed until a delegation has ended, and why.
///
/// A request for a lock can be blocked in the same way. A silent mount keeps its locks by courtesy too, as long as no
/// other client needs them (see `COURTESY_FORMAT`). The recall then ends the courtesy for that mount's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// Identifies what is recalled, by the index of the entry with which it began: the first grant of a delegation, or
    /// the opening of a session.
    pub delegation: LogIndex,
    pub cause: Cause,
}

/// Why a delegation must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    /// Another client needs this inode.
    Inode(Ino),
    /// A snapshot, or a *view* from which a client such as `keelfs backup` reads, is about to capture the whole tree at
    /// one index. The captured tree must contain the queued changes.
    View,
    /// A quota or the disks are nearly full. A queued change must not fail, so no more changes may be queued.
    Space,
    /// The format of the state is about to rise, and the holder may not know the new rules.
    Upgrade,
    /// A node stops. The holder should send its changes now, because it could not do so if the other nodes stopped too.
    /// No client waits for this recall, so it does not end the courtesy for a silent holder. Since format 11.
    Shutdown,
    /// A borrowed file is due to expire. As with `Shutdown`, the courtesy for a silent holder continues. Since format
    /// 16.
    Expiry,
}

/// A delegation, as it is listed for operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationEntry {
    pub session: SessionId,
    /// The number of borrowed inodes.
    pub inodes: u32,
    /// The path of the oldest borrowed inode.
    pub path: Bytes,
    /// The path of the borrowed inode for which another client waits, if any.
    pub awaited: Option<Bytes>,
}
