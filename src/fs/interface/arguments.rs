//! The arguments of commands on files and locks. Most stand for the flags of a system call.

use super::types::{Ino, LogIndex, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum NewNode {
    File,
    Directory,
    Symlink { target: Bytes },
    Fifo,
    Socket,
    CharDevice { rdev: u32 },
    BlockDevice { rdev: u32 },
}

/// Flags of `renameat2(2)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum RenameMode {
    Replace,
    NoReplace,
    Exchange,
    /// As `Replace`, and leaves a character device 0:0 at the old name. For overlayfs, that device marks a deleted
    /// name.
    Whiteout,
}

/// The precondition of [`Command::Put`](crate::Command::Put).
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Expected {
    Anything,
    /// Version 0 means that the name must be free.
    Version(LogIndex),
}

/// What a command does with the deadline at which an inode expires.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum ExpiryChange {
    Keep,
    Clear,
    /// Nanoseconds after the cluster time of the entry.
    After {
        ns: u64,
    },
    /// A wall-clock time. The state machine converts it to a cluster time when it applies the entry.
    At {
        unix_seconds: i64,
    },
    /// As `At`, but the deadline counts as that of a folder for temporary files. A restore uses this to give a
    /// temporary file its saved deadline. Since format 15.
    ///
    /// The inode must have a name below such a folder. Otherwise the effect is that of `Clear`.
    InsideAt {
        unix_seconds: i64,
    },
}

impl ExpiryChange {
    pub fn sets_deadline(self) -> bool {
        !matches!(self, ExpiryChange::Keep | ExpiryChange::Clear)
    }
}

/// Modes of `fallocate(2)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AllocateMode {
    /// Mode 0: the file grows to include the range.
    Extend,
    KeepSize,
    PunchHole,
    ZeroRange {
        keep_size: bool,
    },
    Collapse,
    Insert,
}

/// A timestamp of `utimensat(2)`. `Now` is the wall time of the entry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum TimeChange {
    Now,
    To(Timestamp),
}

/// Changes made by `setattr`; `None` keeps the old value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct AttributeChanges {
    pub mode: Option<u32>,
    pub uid: Option<u32>,
    pub gid: Option<u32>,
    pub size: Option<u64>,
    pub atime: Option<TimeChange>,
    pub mtime: Option<TimeChange>,
}

/// Flags of `setxattr(2)`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum XattrMode {
    Any,
    Create,
    Replace,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum AclKind {
    Access,
    Default,
}

impl AclKind {
    pub fn named(name: &[u8]) -> Option<AclKind> {
        [AclKind::Access, AclKind::Default].into_iter().find(|kind| kind.name() == name)
    }

    /// Name of the extended attribute that holds the list on Linux.
    pub fn name(self) -> &'static [u8] {
        match self {
            AclKind::Access => b"system.posix_acl_access",
            AclKind::Default => b"system.posix_acl_default",
        }
    }
}

/// The *owner* of a lock within a session: the kernel's number for a process or an open file.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockOwner {
    /// `fcntl(2)` and open file description locks.
    Posix(u64),
    /// `flock(2)`. The range is the whole file.
    Flock(u64),
}

/// A session's waiting request for a lock.
pub type LockWait = (Ino, LockOwner, LockRange);

/// The bytes `start..=end`. `end` is `u64::MAX` for a range without an end.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct LockRange {
    pub start: u64,
    pub end: u64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub enum LockMode {
    Shared,
    Exclusive,
    Unlock,
}

/// The limits of what may be stored below a directory. `None` means no limit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Quota {
    /// Bytes of data in all files. Holes do not count; a file counts at each of its names.
    pub bytes: Option<u64>,
    /// The number of names of files and directories.
    pub files: Option<u64>,
}

impl Quota {
    pub fn is_limited(&self) -> bool {
        self.bytes.is_some() || self.files.is_some()
    }
}
