//! The types with which clients and the state machine agree on write-behind.
//!
//! A client *borrows* inodes: it gets the sole right to change them, does so in its memory, and queues the changes for
//! the cluster. The borrowed inodes of a session are its *delegation*, and the session is their *borrower*. A *grant*
//! adds inodes to the delegation. If another client needs one of them, its request is [`Blocked`], and the delegation
//! is *recalled*: the borrower sends its remaining changes, and *returns* all inodes.

use super::types::{Ino, LogIndex, SessionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

pub const DELEGATIONS_FORMAT: u32 = 9;
/// The first format with courtesy for a silent borrower. From this format on, the cluster also records each delegation
/// that ends without being returned.
pub const COURTESY_FORMAT: u32 = 11;

/// A grant never waits: it leaves out each inode that the session cannot borrow now.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub inodes: Vec<Ino>,
    /// The newest format that the client knows. The client must predict the results of its changes, so it gets no
    /// delegation if the state has a newer format.
    pub format: u32,
    /// How long the session may be silent before the delegation ends, apart from courtesy.
    pub lifetime_ns: u64,
    /// The directory to which the client's certificate is scoped, as its node has resolved it. Only inodes within it
    /// are granted.
    pub within: Option<Ino>,
}

/// A request cannot be executed until a delegation has ended. A request for a lock can be blocked in the same way by
/// the courtesy of a silent mount.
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
    /// A manual snapshot or a view is about to capture the whole tree, and must contain the queued changes.
    View,
    /// A quota or the disks are nearly full. A queued change must not fail, so no more changes may be queued.
    Space,
    /// The format is about to rise, and the borrower may not know the new rules.
    Upgrade,
    /// A node stops. The borrower should send its changes now, because it could not do so if the other nodes stopped
    /// too. No client waits for this recall, so it does not end the courtesy. Since format 11.
    Shutdown,
    /// A borrowed file is due to expire. As with `Shutdown`, the courtesy continues. Since format 16.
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
