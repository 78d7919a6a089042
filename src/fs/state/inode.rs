//! One inode. Its names, extents, extended attributes and locks are in maps of their own.
//!
//! An inode is small and of fixed size (except for the target of a symlink), because every change hashes it, and
//! copies it together with its neighbours in the map.

use super::expiry_setting::ExpirySetting;
use crate::{Attributes, ClusterTime, Credentials, FileKind, Ino, LogIndex, SessionId, Timestamp};
use bytes::Bytes;
use serde::{Deserialize, Serialize};
use std::sync::Arc;

pub(super) const SETUID: u32 = 0o4000;
pub(crate) const SETGID: u32 = 0o2000;
const GROUP_EXECUTE: u32 = 0o010;
pub(crate) const MODE_BITS: u32 = 0o7777;

/// The cookie of the first entry. 0 stands for the position before it, where a listing starts.
pub(super) const COOKIE_FIRST: u64 = 1;
/// The size of a directory, as shown to users, is one such block for each `DIRECTORY_BLOCK_ENTRIES` entries, rounded
/// up.
const DIRECTORY_BLOCK_BYTES: u64 = 4096;
const DIRECTORY_BLOCK_ENTRIES: u64 = 64;

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Inode {
    pub(crate) kind: InodeKind,
    pub(crate) mode: u32,
    pub(crate) nlink: u32,
    pub(crate) uid: u32,
    pub(crate) gid: u32,
    pub(crate) atime: Timestamp,
    pub(crate) mtime: Timestamp,
    pub(crate) ctime: Timestamp,
    pub(crate) btime: Timestamp,
    /// The log entry that last changed the content, or that renamed this inode over another one.
    pub(crate) version: LogIndex,
    /// The log entry that last changed anything of the inode, metadata included.
    pub(crate) change: LogIndex,
    pub(crate) creator: SessionId,
    /// Total length of the names and values of its extended attributes.
    pub(crate) xattr_bytes: u32,
    pub(crate) rare: Rare,
}

/// The fields of an inode that most inodes leave empty.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct RareFields {
    pub(crate) deadline: ExpirySetting<ClusterTime>,
    /// The inode is *ephemeral*: it loses all its names when this session ends.
    pub(crate) ephemeral: Option<SessionId>,
    /// Read this field through [`Inode::moved`] for a directory, and through [`Inode::replace_if`] for any other inode.
    pub(crate) replace_if: Option<LogIndex>,
}

/// Takes the memory of only one pointer while all fields are empty. The fields are encoded and hashed like fields of
/// the inode itself.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(from = "RareFields", into = "RareFields")]
pub(crate) struct Rare(Option<Arc<RareFields>>);

impl Rare {
    pub(crate) fn get(&self) -> RareFields {
        self.0.as_deref().copied().unwrap_or_default()
    }

    pub(crate) fn update(&mut self, change: impl FnOnce(&mut RareFields)) {
        let mut fields = self.get();
        change(&mut fields);
        *self = fields.into();
    }
}

impl From<RareFields> for Rare {
    fn from(fields: RareFields) -> Rare {
        Rare((fields != RareFields::default()).then(|| Arc::new(fields)))
    }
}

impl From<Rare> for RareFields {
    fn from(rare: Rare) -> RareFields {
        rare.get()
    }
}

#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum InodeKind {
    File {
        size: u64,
        /// Bytes covered by its extents.
        allocated: u64,
    },
    Directory {
        entries: u64,
        /// Cookie of the next new entry; all existing entries have lower ones.
        cookie_next: u64,
        default_ttl_ns: ExpirySetting<u64>,
    },
    Symlink {
        target: Bytes,
    },
    Fifo,
    Socket,
    CharDevice {
        rdev: u32,
    },
    BlockDevice {
        rdev: u32,
    },
}

impl InodeKind {
    pub(crate) const EMPTY_FILE: InodeKind = InodeKind::File { size: 0, allocated: 0 };
    pub(crate) const EMPTY_DIRECTORY: InodeKind =
        InodeKind::Directory { entries: 0, cookie_next: COOKIE_FIRST, default_ttl_ns: ExpirySetting::Unset };
}

impl Inode {
    pub(crate) fn file_kind(&self) -> FileKind {
        match self.kind {
            InodeKind::File { .. } => FileKind::File,
            InodeKind::Directory { .. } => FileKind::Directory,
            InodeKind::Symlink { .. } => FileKind::Symlink,
            InodeKind::Fifo => FileKind::Fifo,
            InodeKind::Socket => FileKind::Socket,
            InodeKind::CharDevice { .. } => FileKind::CharDevice,
            InodeKind::BlockDevice { .. } => FileKind::BlockDevice,
        }
    }

    pub(crate) fn is_directory(&self) -> bool {
        matches!(self.kind, InodeKind::Directory { .. })
    }

    pub(crate) fn deadline(&self) -> Option<ClusterTime> {
        self.rare.get().deadline.get()
    }

    /// Whether the inode has its deadline from a folder for temporary files.
    pub(crate) fn expires_inside(&self) -> bool {
        self.rare.get().deadline.inside().is_some()
    }

    /// Whether the inode will be removed wherever its names are: at a deadline, or at the end of a session.
    pub(crate) fn has_own_expiry(&self) -> bool {
        self.own_deadline().is_some() || self.ephemeral().is_some()
    }

    pub(crate) fn own_deadline(&self) -> Option<ClusterTime> {
        self.deadline().filter(|_| !self.expires_inside())
    }

    pub(crate) fn has_several_names(&self) -> bool {
        !self.is_directory() && self.nlink > 1
    }

    pub(crate) fn default_ttl_ns(&self) -> ExpirySetting<u64> {
        match self.kind {
            InodeKind::Directory { default_ttl_ns, .. } => default_ttl_ns,
            _ => ExpirySetting::Unset,
        }
    }

    pub(crate) fn is_temporary_folder(&self) -> bool {
        self.default_ttl_ns().inside().is_some()
    }

    pub(crate) fn ephemeral(&self) -> Option<SessionId> {
        self.rare.get().ephemeral
    }

    /// The precondition of this inode's next rename (`user.keelfs.replace-if`): the version that the file at the new
    /// name must have, or 0 if that name must be free.
    pub(crate) fn replace_if(&self) -> Option<LogIndex> {
        self.rare.get().replace_if.filter(|_| !self.is_directory())
    }

    /// The last log entry that *moved* this directory. 0 if there was no move, or the inode is no directory.
    ///
    /// An incremental backup finds changed inodes by their field `change`, which the rename of a directory above them
    /// leaves alone. So the backup also saves everything below a directory that was moved since the previous backup.
    /// These count as moves:
    ///
    /// * The directory gets another name, or exchanges all its entries with those of another directory.
    /// * Inodes below the directory lose the deadlines that they had from a folder for temporary files.
    /// * For the root: the state is raised to format 5. Earlier formats record no moves, so any may have happened.
    pub(crate) fn moved(&self) -> LogIndex {
        self.rare.get().replace_if.filter(|_| self.is_directory()).unwrap_or_default()
    }

    pub(crate) fn mark_moved(&mut self, index: LogIndex) {
        self.rare.update(|rare| rare.replace_if = Some(index));
    }

    /// Whether the inode has a name.
    pub(crate) fn is_linked(&self) -> bool {
        self.nlink > 0
    }

    /// Whether the inode has a name, and will not disappear by itself.
    pub(crate) fn is_lasting(&self) -> bool {
        self.is_linked() && (self.entries() > 0 || !self.is_transient())
    }

    fn is_transient(&self) -> bool {
        self.deadline().is_some() || self.ephemeral().is_some()
    }

    pub(crate) fn entries(&self) -> u64 {
        match self.kind {
            InodeKind::Directory { entries, .. } => entries,
            _ => 0,
        }
    }

    pub(crate) fn cookie_next(&self) -> u64 {
        match self.kind {
            InodeKind::Directory { cookie_next, .. } => cookie_next,
            _ => 0,
        }
    }

    /// Size as returned by `stat(2)`.
    pub(crate) fn size(&self) -> u64 {
        match &self.kind {
            InodeKind::File { size, .. } => *size,
            InodeKind::Symlink { target } => target.len() as u64,
            InodeKind::Directory { entries, .. } => {
                let blocks = entries.div_ceil(DIRECTORY_BLOCK_ENTRIES).max(1);
                blocks.saturating_mul(DIRECTORY_BLOCK_BYTES)
            }
            _ => 0,
        }
    }

    pub(crate) fn target_bytes(&self) -> usize {
        match &self.kind {
            InodeKind::Symlink { target } => target.len(),
            _ => 0,
        }
    }

    pub(crate) fn allocated(&self) -> u64 {
        match self.kind {
            InodeKind::File { allocated, .. } => allocated,
            _ => 0,
        }
    }

    fn rdev(&self) -> u32 {
        match self.kind {
            InodeKind::CharDevice { rdev } | InodeKind::BlockDevice { rdev } => rdev,
            _ => 0,
        }
    }

    pub(crate) fn effective_deadline(&self) -> Option<ClusterTime> {
        if self.is_linked() && self.entries() == 0 { self.deadline() } else { None }
    }

    /// Clear setuid and setgid bits after a change of the content or the owner. Setgid is cleared if the group may
    /// execute the file, or if `who` could not have set the bit (Linux, fs/attr.c, `setattr_should_drop_sgid`).
    /// Supplementary groups are not known here, so membership in one does not keep the bit.
    pub(crate) fn drop_privileges(&mut self, who: Credentials) {
        self.mode &= !SETUID;
        let may_set_setgid = who.uid == 0 || who.gid == self.gid;
        if self.mode & GROUP_EXECUTE != 0 || !may_set_setgid {
            self.mode &= !SETGID;
        }
    }

    pub(crate) fn attributes(&self, ino: Ino) -> Attributes {
        Attributes {
            ino,
            kind: self.file_kind(),
            mode: self.mode,
            nlink: self.nlink,
            uid: self.uid,
            gid: self.gid,
            rdev: self.rdev(),
            size: self.size(),
            allocated: self.allocated(),
            atime: self.atime,
            mtime: self.mtime,
            ctime: self.ctime,
            btime: self.btime,
            version: self.version,
            change: self.change,
        }
    }
}
