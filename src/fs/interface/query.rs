//! Queries: reads of one state, as plain data, so that clients without a replica can send them.

use super::arguments::{LockMode, LockOwner, LockRange, Quota};
use super::delegation::DelegationEntry;
use super::loss::Loss;
use super::outage::Incident;
use super::snapshot::{Differences, SnapshotEntry, SnapshotSettings, SnapshotSize};
use super::types::{Attributes, Ino, LogIndex, Name, SessionId};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Programs see holes only in whole blocks of this size, as on ext4. Given exact holes, qemu-img and tar make damaged
/// copies.
pub const HOLE_BLOCK_BYTES: u64 = 4096;

/// A read of a single state, so every answer is consistent in itself.
///
/// The arrow in each comment points to the variant of [`Answer`] that the query returns. Add new queries and answers at
/// the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(strum::IntoStaticStr, strum::VariantNames))]
pub enum Query {
    /// → [`Answer::Attributes`]
    Lookup { parent: Ino, name: Name },
    /// Walk `path` from the root without following symlinks. → [`Answer::Attributes`]
    Resolve { path: Bytes },
    /// → [`Answer::Attributes`]
    Attributes { ino: Ino },
    /// The root is its own parent. → [`Answer::Attributes`]
    Parent { ino: Ino },
    /// → [`Answer::Bytes`]
    ReadLink { ino: Ino },
    /// At most `limit` entries, those with the lowest cookies above `after`. → [`Answer::Directory`]
    ReadDirectory { ino: Ino, after: u64, limit: u32 },
    /// A stored or a virtual attribute. → [`Answer::Bytes`]
    Xattr { ino: Ino, name: Bytes },
    /// Names of the stored attributes, each followed by NUL as in `listxattr(2)`. → [`Answer::Bytes`]
    ListXattrs { ino: Ino },
    /// → [`Answer::Content`]
    Content { ino: Ino, offset: u64, length: u64 },
    /// The next offset with data, or the next offset without data if `hole` is set. Unlike [`Query::EmptyBlock`], this
    /// finds holes of any size. → [`Answer::Offset`]
    Seek { ino: Ino, offset: u64, hole: bool },
    /// `F_GETLK`: the first held lock that conflicts. → [`Answer::Lock`]
    TestLock { ino: Ino, session: SessionId, owner: LockOwner, range: LockRange, mode: LockMode },
    /// Whether this owner holds a lock on the range, or waits for one. → [`Answer::LockStanding`]
    LockStanding { ino: Ino, session: SessionId, owner: LockOwner, range: LockRange },
    /// Totals for `statfs(2)`. → [`Answer::Usage`]
    Usage,

    // --- added later: nodes of the first releases cannot decode the following queries
    /// At most `limit` sessions above `after`, in order. → [`Answer::Sessions`]
    Sessions { after: SessionId, limit: u32 },
    /// One page of the held and the requested locks at or below `under`, after the inode `after`. The page ends with
    /// all locks of the inode at which `limit` is reached. → [`Answer::Locks`]
    Locks { under: Ino, after: Ino, limit: u32 },
    /// → [`Answer::Space`]
    Space { ino: Ino },
    /// At most `limit` quotas at or below `below`, in the order of their inodes, after the inode `after`. →
    /// [`Answer::Quotas`]
    Quotas { below: Ino, after: Ino, limit: u32 },
    /// → [`Answer::Details`]
    Details { ino: Ino },
    /// One path of an inode, with a slash before each name; empty for the root. → [`Answer::Bytes`]
    Path { ino: Ino },
    /// → [`Answer::Delegations`]
    Delegations,
    /// The snapshots in which the directory `ino` is at or below `within`, oldest first. A client with a scoped
    /// certificate thus sees no snapshot from a time when `ino` was outside its scope. → [`Answer::Snapshots`]
    Snapshots { ino: Ino, within: Ino },
    /// → [`Answer::SnapshotSizes`]
    SnapshotSizes,
    /// → [`Answer::SnapshotSettings`]
    SnapshotSettings,
    /// One page of the differences below two directories, of which at least one is in a snapshot. To get the next page,
    /// pass [`Differences::next`] as `from`. → [`Answer::Differences`]
    Differences { old: Ino, new: Ino, from: (Ino, u32) },
    /// → [`Answer::Losses`]
    Losses,
    /// `SEEK_HOLE`: the next offset in a [block](HOLE_BLOCK_BYTES) without any data. → [`Answer::Offset`]
    EmptyBlock { ino: Ino, offset: u64 },
    /// The path of an empty, real directory `.snapshots`, which hides the snapshots that mounts show under that name.
    /// Refused with `NoSuchName` if there is no such directory, or no snapshot. → [`Answer::Bytes`]
    HiddenSnapshots,
    /// → [`Answer::Incidents`]
    Incidents,
    /// Whether the inode is in a snapshot from before format 19, which lacks the files that expire. → [`Answer::Flag`]
    OmitsExpiring { ino: Ino },
}

impl Query {
    /// The inode that the query is about. `None` if the query names no single inode.
    pub(crate) fn inode_mut(&mut self) -> Option<&mut Ino> {
        match self {
            Query::Lookup { parent: ino, .. }
            | Query::Attributes { ino }
            | Query::Parent { ino }
            | Query::ReadLink { ino }
            | Query::ReadDirectory { ino, .. }
            | Query::Xattr { ino, .. }
            | Query::ListXattrs { ino }
            | Query::Content { ino, .. }
            | Query::Seek { ino, .. }
            | Query::EmptyBlock { ino, .. }
            | Query::TestLock { ino, .. }
            | Query::LockStanding { ino, .. }
            | Query::Locks { under: ino, .. }
            | Query::Space { ino }
            | Query::Details { ino }
            | Query::Path { ino }
            | Query::OmitsExpiring { ino }
            | Query::Snapshots { ino, .. }
            | Query::Quotas { below: ino, .. } => Some(ino),
            Query::Resolve { .. }
            | Query::Usage
            | Query::Sessions { .. }
            | Query::HiddenSnapshots
            | Query::Losses
            | Query::Incidents
            | Query::Delegations
            | Query::SnapshotSizes
            | Query::SnapshotSettings
            | Query::Differences { .. } => None,
        }
    }

    pub fn inode(&self) -> Option<Ino> {
        self.clone().inode_mut().copied()
    }

    /// The same query about another inode.
    pub fn about(&self, ino: Ino) -> Query {
        let mut query = self.clone();
        if let Some(subject) = query.inode_mut() {
            *subject = ino;
        }
        query
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Answer {
    Attributes(Attributes),
    Bytes(Bytes),
    /// One page of a listing. All current entries of the directory, also those of later pages, have cookies below
    /// `end`.
    Directory {
        entries: Vec<DirectoryEntry>,
        end: u64,
    },
    Content(Content),
    /// `None`: there is no such offset (ENXIO).
    Offset(Option<u64>),
    /// `None`: no lock conflicts.
    Lock(Option<LockHolder>),
    LockStanding(LockStatus),
    Usage(Usage),
    /// An empty list means that there are no more sessions.
    Sessions(Vec<SessionEntry>),
    Locks {
        files: Vec<LockedFile>,
        /// The value of `after` for the next page. There can be a next page even if `files` is empty. `None`: the list
        /// is complete.
        next: Option<Ino>,
    },
    Space(Space),
    Quotas(Vec<QuotaUse>),
    Details(Details),
    Delegations(Vec<DelegationEntry>),
    Snapshots(Vec<SnapshotEntry>),
    /// The key is the index of the entry that has taken the snapshot.
    SnapshotSizes(BTreeMap<LogIndex, SnapshotSize>),
    SnapshotSettings(SnapshotSettings),
    Differences(Differences),
    Losses(Vec<Loss>),
    /// Oldest first.
    Incidents(Vec<Incident>),
    Flag(bool),
}

impl Answer {
    /// Apply `change` to the attributes of the one inode, or of each entry of a listing.
    pub fn map_attributes(mut self, change: impl Fn(Attributes) -> Attributes) -> Answer {
        match &mut self {
            Answer::Attributes(found) => *found = change(*found),
            Answer::Directory { entries, .. } => {
                for entry in entries {
                    entry.attributes = change(entry.attributes);
                }
            }
            // Each item already has its inode number in its snapshot.
            Answer::Snapshots(_) => {}
            Answer::Bytes(_)
            | Answer::Content(_)
            | Answer::Offset(_)
            | Answer::Lock(_)
            | Answer::LockStanding(_)
            | Answer::Usage(_)
            | Answer::Sessions(_)
            | Answer::Locks { .. }
            | Answer::Space(_)
            | Answer::Quotas(_)
            | Answer::Details(_)
            | Answer::Delegations(_)
            | Answer::SnapshotSizes(_)
            | Answer::SnapshotSettings(_)
            | Answer::Differences(_)
            | Answer::Losses(_)
            | Answer::Incidents(_)
            | Answer::Flag(_) => {}
        }
        self
    }
}

/// What a copy of an inode needs, beside its attributes and its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// All extended attributes, in the form in which they can be set on the copy: the stored ones, the expiry, the
    /// default expiry and the quota.
    pub xattrs: Vec<(Bytes, Bytes)>,
    /// For a directory, the last entry that has moved it. An incremental backup counts everything below as changed by
    /// this entry.
    pub moved: LogIndex,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryEntry {
    pub name: Name,
    pub cookie: u64,
    pub attributes: Attributes,
}

/// Where the bytes of a range of a file are stored. The pieces are in order, and cover the range without gaps, up to
/// the end of the file.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The version and the size of the whole file.
    pub version: LogIndex,
    pub size: u64,
    pub pieces: Vec<Piece>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Piece {
    Hole {
        length: u64,
    },
    /// `length` bytes at `offset` in the body of the entry `index`.
    Body {
        index: LogIndex,
        offset: u32,
        length: u32,
    },
}

/// A lock, or a request for one, with its owner.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockHolder {
    pub session: SessionId,
    pub owner: LockOwner,
    pub range: LockRange,
    pub mode: LockMode,
    pub pid: u32,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum LockStatus {
    /// `generation` is the fencing token of the lock.
    Held {
        generation: u64,
    },
    Waiting,
    /// Neither held nor waited for: it was released or cancelled, or the session has ended.
    Gone,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Usage {
    pub inodes: u64,
    /// Bytes of data in all files. Holes do not count; shared extents count once per file.
    pub bytes: u64,
}

/// A connected client, and what it holds. The numbers of files are exact up to
/// [`SESSION_FILES_COUNTED_MAX`](keelfs_base::limits::SESSION_FILES_COUNTED_MAX).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEntry {
    pub session: SessionId,
    /// The client's description of its machine, process and purpose.
    pub label: String,
    /// Cluster time since its last request.
    pub idle_ns: u64,
    /// The number of files on which the client holds a lock or waits for one.
    pub locked: u32,
    pub ephemeral: u32,
    /// The number of orphans that the session keeps.
    pub nameless: u32,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockedFile {
    pub ino: Ino,
    /// Some of the file's paths within the directory that was asked for. Empty if the file has no name, or only very
    /// long paths.
    pub paths: Vec<Bytes>,
    /// The number of all its names.
    pub names: u32,
    /// First the held locks, then the waiting requests in the order of their queue.
    pub locks: Vec<LockEntry>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockEntry {
    pub lock: LockHolder,
    /// `Held` or `Waiting`.
    pub standing: LockStatus,
}

/// The usage of the whole tree, and the space that quotas leave at one inode. `None` means that no quota sets a limit.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Space {
    pub usage: Usage,
    pub bytes: Option<Allowance>,
    pub files: Option<Allowance>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    pub limit: u64,
    pub available: u64,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaUse {
    pub ino: Ino,
    /// The path from the root of the tree, or `<inode N>` if the path is too long.
    pub path: Bytes,
    pub quota: Quota,
    pub bytes: u64,
    pub files: u64,
}
