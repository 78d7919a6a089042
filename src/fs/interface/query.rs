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

/// Programs see the holes of a file only in whole blocks of this size, in bytes, as on ext4. The state knows each hole
/// to the byte, but some programs do not expect that: given exact holes, qemu-img and tar make damaged copies.
pub const HOLE_BLOCK_BYTES: u64 = 4096;

/// A read of the state. `State::answer` reads a single state, so every answer is consistent in itself.
///
/// In the comment of each query, the arrow points to the variant of [`Answer`] that it returns. Queries and answers are
/// encoded by their position, so add new ones at the end.
#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
#[cfg_attr(test, derive(strum::IntoStaticStr, strum::VariantNames))]
pub enum Query {
    /// → [`Answer::Attributes`]
    Lookup { parent: Ino, name: Name },
    /// Walk `path` from the root without following symlinks. Components are separated by `/`. → [`Answer::Attributes`]
    Resolve { path: Bytes },
    /// → [`Answer::Attributes`]
    Attributes { ino: Ino },
    /// Attributes of the parent directory; the root is its own parent. → [`Answer::Attributes`]
    Parent { ino: Ino },
    /// → [`Answer::Bytes`]
    ReadLink { ino: Ino },
    /// One page of a listing. Each entry of a directory has a *cookie*, a number that it keeps as long as it exists; a
    /// new entry gets a higher one. The page has at most `limit` entries, those with the lowest cookies above `after`.
    /// → [`Answer::Directory`]
    ReadDirectory { ino: Ino, after: u64, limit: u32 },
    /// An extended attribute, stored or computed (`user.keelfs.*`), as `getfattr` shows it. → [`Answer::Bytes`]
    Xattr { ino: Ino, name: Bytes },
    /// Names of the stored attributes, each followed by NUL as in `listxattr(2)`. → [`Answer::Bytes`]
    ListXattrs { ino: Ino },
    /// Where in the log the bytes of this range are stored. → [`Answer::Content`]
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
    /// One page of the held and the requested locks at or below the directory `under`. The page begins after the inode
    /// `after`. It ends with the inode at which `limit` locks are reached, and has all locks of that inode even beyond
    /// the limit. → [`Answer::Locks`]
    Locks { under: Ino, after: Ino, limit: u32 },
    /// The totals for `statfs(2)`, and what quotas leave at this inode. → [`Answer::Space`]
    Space { ino: Ino },
    /// One page of the quotas at or below the directory `below`, in the order of their inodes. The page begins after
    /// the inode `after`, and has at most `limit` quotas. → [`Answer::Quotas`]
    Quotas { below: Ino, after: Ino, limit: u32 },
    /// What a backup needs to know about an inode, besides its attributes and its content. → [`Answer::Details`]
    Details { ino: Ino },
    /// One path of an inode, with a slash before each name; empty for the root. → [`Answer::Bytes`]
    Path { ino: Ino },
    /// → [`Answer::Delegations`]
    Delegations,
    /// The snapshots that contain the directory `ino`, oldest first. A snapshot counts only if `ino` was at or below
    /// the directory `within` when the snapshot was taken. A client with a scoped certificate thus sees no snapshot
    /// from a time when `ino` was outside its scope. → [`Answer::Snapshots`]
    Snapshots { ino: Ino, within: Ino },
    /// → [`Answer::SnapshotSizes`]
    SnapshotSizes,
    /// → [`Answer::SnapshotSettings`]
    SnapshotSettings,
    /// One page of the differences below two directories, of which at least one is in a snapshot. `from` is the inode
    /// with which the page begins, and how many of that inode's names are listed already. To get the next page, pass
    /// [`Differences::next`] of the previous answer as `from`. → [`Answer::Differences`]
    Differences { old: Ino, new: Ino, from: (Ino, u32) },
    /// The cases in which a mount with write-behind may have lost changes. → [`Answer::Losses`]
    Losses,
    /// `SEEK_HOLE`: the next offset in a [block](HOLE_BLOCK_BYTES) without any data. → [`Answer::Offset`]
    EmptyBlock { ino: Ino, offset: u64 },
    /// The path of an empty directory that hides snapshots, so that the user can be advised to remove it. Mounts show
    /// snapshots under the name `.snapshots`, so a real directory of that name hides them. Refused with `NoSuchName` if
    /// there is no such empty directory, or no snapshot. → [`Answer::Bytes`]
    HiddenSnapshots,
    /// The programs that mounts have fenced or restarted after an outage. → [`Answer::Incidents`]
    Incidents,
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

    /// As [`Query::inode_mut`], for reading.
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

/// The result of a [`Query`]. Each query says which variant it returns.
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
}

impl Answer {
    /// Apply `change` to the attributes in this answer: those of the one inode, or of each entry of a listing. Callers
    /// use this to translate inode numbers, for example from those within a snapshot's tree to those that clients see.
    pub fn map_attributes(mut self, change: impl Fn(Attributes) -> Attributes) -> Answer {
        match &mut self {
            Answer::Attributes(found) => *found = change(*found),
            Answer::Directory { entries, .. } => {
                for entry in entries {
                    entry.attributes = change(entry.attributes);
                }
            }
            // Each item of this list has the attributes of a directory in one snapshot, and already has its inode number
            // in that snapshot.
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
            | Answer::Incidents(_) => {}
        }
        self
    }
}

/// What a copy of an inode needs, beside its attributes and its content.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Details {
    /// All extended attributes with their values, in the form in which they can be set on the copy: the stored
    /// attributes, the expiry, the default expiry and the quota.
    pub xattrs: Vec<(Bytes, Bytes)>,
    /// For a directory, the index of the last entry that has moved it. A move changes the paths of everything below the
    /// directory, so an incremental backup counts all of that as changed by this entry.
    pub moved: LogIndex,
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct DirectoryEntry {
    pub name: Name,
    /// The position of the entry in listings of its directory.
    pub cookie: u64,
    pub attributes: Attributes,
}

/// Where the bytes of a range of a file are stored. The pieces are in order, and cover the range without gaps. If the
/// range goes beyond the end of the file, they stop there.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Content {
    /// The version and the size of the whole file.
    pub version: LogIndex,
    pub size: u64,
    pub pieces: Vec<Piece>,
}

/// A part of a [`Content`].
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

/// A client that is connected to the cluster, and what it holds. The numbers of files are exact up to
/// [`SESSION_FILES_COUNTED_MAX`](keelfs_base::limits::SESSION_FILES_COUNTED_MAX).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SessionEntry {
    pub session: SessionId,
    /// The client's description of its machine, process and purpose.
    pub label: String,
    /// Cluster time since its last request, in nanoseconds.
    pub idle_ns: u64,
    /// The number of files on which the client holds a lock or waits for one.
    pub locked: u32,
    /// The number of files that are removed when the session ends.
    pub ephemeral: u32,
    /// The number of files without a name that the client may still have open.
    pub nameless: u32,
}

/// An inode with all its locks.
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

/// A limit of a quota, and how much of the limit is unused.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Allowance {
    pub limit: u64,
    pub available: u64,
}

/// A quota, and how much of it is used.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct QuotaUse {
    pub ino: Ino,
    /// The path from the root of the tree, or `<inode N>` if the path is too long.
    pub path: Bytes,
    pub quota: Quota,
    pub bytes: u64,
    pub files: u64,
}
