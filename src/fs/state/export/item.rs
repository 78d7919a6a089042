//! The items of an exported state, as a Raft snapshot stores them. The fields of [`State`](crate::State) explain their
//! contents.

use crate::state::delegations::{Delegation, Queue, Share};
use crate::state::inode::Inode;
use crate::state::locks::InodeLocks;
use crate::state::older::Older;
use crate::state::outages::Courtesy;
use crate::state::records::{Dentry, Extent, NodeRecord, Session};
use crate::state::snapshots::{Counters, SnapshotRecord};
use crate::state::witnesses::Witnesses;
use crate::{
    ClusterTime, EarlyDeletion, Incident, Ino, LogIndex, Loss, MountProfile, Name, Outcome, Quota, Schedule, Sequence,
    SessionId, Timestamp,
};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

/// New variants must be appended. That is why some variants follow `End` here, although they precede it in an export.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Item {
    Header(Header),
    Inodes(Vec<(Ino, Inode)>),
    Dentries(Vec<(Ino, Name, Dentry)>),
    Extents(Vec<(Ino, u64, Extent)>),
    Xattrs(Vec<(Ino, Bytes, Bytes)>),
    Sessions(Vec<(SessionId, Session)>),
    Replies(Vec<(SessionId, Sequence, Outcome)>),
    Orphans(Vec<(Ino, u32)>),
    Holds(Vec<(SessionId, Ino)>),
    Nodes(Vec<(u64, NodeRecord)>),
    Locks(Vec<(Ino, InodeLocks)>),
    End,
    /// Since format 5.
    Quotas(Vec<(Ino, Quota)>),
    /// The fencing token of the next exclusive lock. Since format 6.
    NextToken(u64),
    /// Since format 7.
    Lifetimes(Vec<(SessionId, u64)>),
    /// Since format 9.
    Queues(Vec<(SessionId, Queue)>),
    /// Since format 9.
    Delegations(Vec<(SessionId, Delegation)>),
    /// Since format 9.
    Shares(Vec<((Ino, SessionId), Share)>),
    /// Since format 10.
    Schedules(Counters, Vec<(Name, Schedule)>),
    /// Begins one snapshot of the tree. Since format 10.
    Snapshot(SnapshotRecord),
    /// How the tree of the preceding `Snapshot` differs from the next newer tree. Since format 10.
    Older(Vec<Older>),
    /// Since format 11.
    Losses(Vec<Loss>),
    /// Since format 12.
    Corrections(Vec<(Ino, u128)>),
    /// Since format 13.
    Courtesies(Vec<(SessionId, Courtesy)>),
    /// Since format 13.
    Ended(Vec<(SessionId, Session)>),
    /// Since format 13.
    Incidents(Vec<((LogIndex, u32), Incident)>),
    /// Since format 13.
    Mounts(Vec<(SessionId, MountProfile)>),
    /// Since format 14.
    Witnesses(Witnesses),
    /// Since format 17.
    EarlyDeletion(EarlyDeletion),
    /// Since format 19.
    ExpiringShownSince(LogIndex),
}

/// The fields of `State` that are not in maps, and the hash of the whole state.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Header {
    pub(super) format: u32,
    pub(super) applied: LogIndex,
    pub(super) cluster: ClusterTime,
    pub(super) wall: Timestamp,
    pub(super) next_ino: u64,
    pub(super) next_node: u64,
    pub(super) hash: u128,
}
