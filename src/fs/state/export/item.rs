//! The items of an exported state, as a Raft snapshot stores them.
//!
//! A node saves its state so that it need not replay the whole log at its start. The state is too large to encode in
//! one piece, so it is *exported* as a sequence of small *items*. Most kinds of item carry a batch of elements from one
//! map of [`State`](crate::State), each as its key followed by its value. The comment of [`export`](super) gives the
//! order of the items.
//!
//! "Since format 5" means that an item occurs only once the cluster has been upgraded to that format of stored data.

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

/// One bounded part of an exported state. The encoding identifies a variant by its position in this enum, so new
/// variants must be appended. That is why some variants follow `End` here, although they precede `End` in an export.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub enum Item {
    Header(Header),
    Inodes(Vec<(Ino, Inode)>),
    /// Directory entries, by directory and name.
    Dentries(Vec<(Ino, Name, Dentry)>),
    /// Extents, by file and offset in the file.
    Extents(Vec<(Ino, u64, Extent)>),
    /// The values of extended attributes, by inode and name.
    Xattrs(Vec<(Ino, Bytes, Bytes)>),
    Sessions(Vec<(SessionId, Session)>),
    /// The results of requests, which are kept in case a request arrives again.
    Replies(Vec<(SessionId, Sequence, Outcome)>),
    /// Each orphan (an inode without a name), with the number of sessions that may have it open.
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
    /// How far the write-behind queue of each session has been applied. Since format 9.
    Queues(Vec<(SessionId, Queue)>),
    /// The sessions to which inodes are *delegated*: reserved, so that the client can queue its changes (write-behind).
    /// Since format 9.
    Delegations(Vec<(SessionId, Delegation)>),
    /// The inodes that are delegated to each session, and the directories above them. Since format 9.
    Shares(Vec<((Ino, SessionId), Share)>),
    /// The numbers that concern all snapshots of the tree, such as their memory limit, and the schedules by which
    /// snapshots are taken. Since format 10.
    Schedules(Counters, Vec<(Name, Schedule)>),
    /// Begins one snapshot of the tree. Since format 10.
    Snapshot(SnapshotRecord),
    /// How the tree of the preceding `Snapshot` differs from the next newer tree. Since format 10.
    Older(Vec<Older>),
    /// The delegations that ended before their clients gave them back, so that changes may be lost. Since format 11.
    Losses(Vec<Loss>),
    /// Defragmentation changes a file's extents but not its content. The file's *correction* is added to the hash of
    /// the extents, so that this hash (the fingerprint) stays as it was. Since format 12.
    Corrections(Vec<(Ino, u128)>),
    /// Whether the session of a silent mount may outlive its lifetime. Since format 13.
    Courtesies(Vec<(SessionId, Courtesy)>),
    /// The most recently expired sessions of mounts, whose replies are still kept. Since format 13.
    Ended(Vec<(SessionId, Session)>),
    /// The programs that outages have hit, by the entry that has reported each, and its position in that report. Since
    /// format 13.
    Incidents(Vec<((LogIndex, u32), Incident)>),
    /// The release and the options of each registered mount. Since format 13.
    Mounts(Vec<(SessionId, MountProfile)>),
    /// Which nodes are witnesses, and up to which log index they may free the contents of files. Since format 14.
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
