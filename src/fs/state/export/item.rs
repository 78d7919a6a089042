//! The items of an exported state, as a Raft snapshot stores them.
//!
//! Most kinds carry a batch of elements from one map of [`State`](crate::State), whose fields explain them. The comment
//! of [`export`](super) gives the order of the items.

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

/// One bounded part of an exported state. The position of a variant is stored, so newer variants follow `End` here,
/// although they precede it in an export.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Item {
    Header(Header),
    Inodes(Vec<(Ino, Inode)>),
    Dentries(Vec<(Ino, Name, Dentry)>),
    Extents(Vec<(Ino, u64, Extent)>),
    Xattrs(Vec<(Ino, Bytes, Bytes)>),
    Sessions(Vec<(SessionId, Session)>),
    Replies(Vec<(SessionId, Sequence, Outcome)>),
    /// Each orphan, with the number of sessions that may have it open.
    Orphans(Vec<(Ino, u32)>),
    /// Which session may have which orphan open.
    Holds(Vec<(SessionId, Ino)>),
    Nodes(Vec<(u64, NodeRecord)>),
    Locks(Vec<(Ino, InodeLocks)>),
    End,
    /// Since format 5.
    Quotas(Vec<(Ino, Quota)>),
    /// The fencing token of the next exclusive lock. Since format 6.
    NextToken(u64),
    /// How long sessions may be silent, in nanoseconds. Since format 7.
    Lifetimes(Vec<(SessionId, u64)>),
    /// `Queues`, `Delegations` and `Shares` are the records of write-behind. Since format 9.
    Queues(Vec<(SessionId, Queue)>),
    Delegations(Vec<(SessionId, Delegation)>),
    Shares(Vec<((Ino, SessionId), Share)>),
    /// `Schedules`, `Snapshot` and `Older` are the snapshots of the tree, and their settings. Since format 10.
    Schedules(Counters, Vec<(Name, Schedule)>),
    Snapshot(SnapshotRecord),
    Older(Vec<Older>),
    /// The delegations that have ended without being returned. Since format 11.
    Losses(Vec<Loss>),
    /// The values that keep the fingerprints of defragmented files unchanged. Since format 12.
    Corrections(Vec<(Ino, u128)>),
    /// `Courtesies`, `Ended`, `Incidents` and `Mounts` are the records that help mounts through outages. Since format
    /// 13.
    Courtesies(Vec<(SessionId, Courtesy)>),
    Ended(Vec<(SessionId, Session)>),
    Incidents(Vec<((LogIndex, u32), Incident)>),
    Mounts(Vec<(SessionId, MountProfile)>),
    /// Since format 14.
    Witnesses(Witnesses),
    /// When scheduled snapshots were last deleted to make room. Since format 17.
    EarlyDeletion(EarlyDeletion),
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
