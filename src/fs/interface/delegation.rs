//! Write-behind, as plain data: a client borrows inodes, changes them in its memory, and sends the changes later.

use super::types::{Ino, LogIndex, SessionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// The first format of the state that has delegations.
pub const DELEGATIONS_FORMAT: u32 = 9;
/// The first format in which a silent holder keeps what nobody needs, and in which losses are recorded.
pub const COURTESY_FORMAT: u32 = 11;

/// Adds inodes to the delegation of its session. It never waits, and leaves out those that it cannot have.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Grant {
    pub inodes: Vec<Ino>,
    /// The newest format whose rules the client can predict.
    pub format: u32,
    /// How long the session may be idle until the delegation ends.
    pub lifetime_ns: u64,
    /// The root of a client with a scoped certificate, as its node has found it.
    pub within: Option<Ino>,
}

/// What a request waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Blocked {
    /// The entry with the first grant of the delegation. If a silent mount has only a lock that is in the way: the
    /// entry that has opened its session.
    pub delegation: LogIndex,
    pub cause: Cause,
}

/// Why a delegation must end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Cause {
    Inode(Ino),
    /// The whole tree is read.
    View,
    /// A quota or the disks are nearly full.
    Space,
    Upgrade,
    /// A node stops, and the others may follow. No client waits, so a silent holder keeps its delegation. Since format
    /// 11.
    Shutdown,
    /// A file is due to expire. No client waits for that either. Since format 16.
    Expiry,
}

/// A delegation, for operators.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DelegationEntry {
    pub session: SessionId,
    pub inodes: u32,
    /// The path of the oldest of them.
    pub path: Bytes,
    /// The path for which another client waits.
    pub awaited: Option<Bytes>,
}
