//! The answers to the FUSE requests of the [replay process](super). No answer sends a command, and the mount refuses
//! the requests that are not answered here.
//!
//! No other process sees the [shown](crate::callers::replay) names, because the kernel caches no names on a mount that
//! replays events. But the kernel shares attributes among all processes. So an inode of the tree always gets its
//! present attributes, with the same precautions as in any other reply.

use super::calls::{PROBE, PROBE_ERROR};
use crate::abi::translate;
use crate::callers::replay::{Shown, placeholder_kind};
use crate::kernel_cache::inode::Purpose;
use crate::kernel_cache::times::LATE_TIME;
use crate::operations::call::Call;
use crate::operations::contents::Reported;
use crate::operations::names::Entry;
use bytes::Bytes;
use fuser::{Errno, INodeNo};
use keelfs_fs::{Attributes, FileKind, Ino, LogIndex, Timestamp};
use std::ffi::OsStr;
use std::time::{Duration, Instant};

/// All files that the replay process opens get this handle. The mount does not count them as open files.
pub const HANDLE: u64 = 1 << 62;
/// This is short, because the process may hold the kernel's lock of a directory meanwhile, which blocks other programs.
const REQUEST_TIME: Duration = Duration::from_secs(2);

/// A request of the replay process.
pub struct Replayed {
    call: Call,
}

impl Replayed {
    pub fn new(call: Call) -> Replayed {
        let deadline = call.deadline.min(Instant::now() + REQUEST_TIME);
        Replayed { call: Call { deadline, ..call } }
    }

    pub async fn lookup(self, parent: Ino, name: &OsStr) -> Result<Option<Entry>, Errno> {
        if name == PROBE {
            return Err(Errno::from_i32(PROBE_ERROR));
        }
        match self.call.mounted.replay.shown(parent, &translate::name(name)?) {
            Some(Shown::Inode(ino)) => self.entry(ino).await.map(Some),
            Some(Shown::Missing) => Err(Errno::ENOENT),
            None => self.call.lookup(parent, name).await,
        }
    }

    /// `mknod` and `mkdir`: the new name gets a placeholder.
    pub async fn make(self, parent: Ino, name: &OsStr, kind: FileKind) -> Result<Entry, Errno> {
        self.permit_name_change(parent, name)?;
        self.entry(self.call.mounted.replay.new_placeholder(kind)).await
    }

    /// After a success, the kernel unlinks or moves the name's inode in its own cache. For a shown name, the mount has
    /// chosen an inode for which that is harmless. Any other name leads to an inode that programs may be using.
    pub fn permit_name_change(&self, parent: Ino, name: &OsStr) -> Result<(), Errno> {
        let is_shown = self.call.mounted.replay.shown(parent, &translate::name(name)?).is_some();
        if is_shown { Ok(()) } else { Err(Errno::ESTALE) }
    }

    pub fn rename(&self, parent: INodeNo, name: &OsStr, new_parent: INodeNo, new_name: &OsStr) -> Result<(), Errno> {
        let mounted = &self.call.mounted;
        self.permit_name_change(mounted.ino(parent), name)?;
        self.permit_name_change(mounted.ino(new_parent), new_name)?;

        // After this reply, the kernel moves the inode in its cache.
        if let Some(Shown::Inode(moved)) = mounted.replay.shown(mounted.ino(parent), &translate::name(name)?) {
            mounted.kernel.directory_nodes().note_rename(moved, parent, new_parent);
        }
        Ok(())
    }

    pub async fn get_attributes(self, number: INodeNo) -> Result<Reported, Errno> {
        let ino = self.call.current_ino(number).await?;
        let found = self.call.prepare_reply(self.attributes(ino).await?, Purpose::Unknown).await;
        Ok(Reported { attributes: with_a_link(found), caller: self.call.caller() })
    }

    /// Change nothing, and reply with the present attributes.
    pub async fn set_attributes(self, ino: Ino) -> Result<Attributes, Errno> {
        let found = self.call.prepare_reply(self.attributes(ino).await?, Purpose::Unknown).await;

        // The reply is unconditional, so replies with a larger size wait until the system call has returned.
        self.call.mounted.replay.set_setattr_inode(ino);
        let replied = self.call.before_unconditional_reply(found, LATE_TIME).await;
        Ok(with_a_link(replied))
    }

    /// The kernel caches an ACL for all processes, so the answer must be the real one.
    pub async fn xattr(self, ino: Ino, name: &OsStr) -> Result<Bytes, Errno> {
        if placeholder_kind(ino).is_some() {
            return Err(Errno::NO_XATTR);
        }
        match self.call.xattr(ino, name).await {
            Err(Errno::ESTALE) => Err(Errno::NO_XATTR),
            answer => answer,
        }
    }

    async fn entry(&self, ino: Ino) -> Result<Entry, Errno> {
        let entry = self.call.entry(self.attributes(ino).await?).await?;
        Ok(Entry { attributes: with_a_link(entry.attributes), ..entry })
    }

    async fn attributes(&self, ino: Ino) -> Result<Attributes, Errno> {
        if let Some(kind) = placeholder_kind(ino) {
            return Ok(self.placeholder_attributes(ino, kind));
        }
        match self.call.attributes(ino).await {
            // The cluster has deleted the inode, but programs may still watch it.
            Err(Errno::ESTALE) => self.call.inodes().with(ino, |inode| inode.newest).ok_or(Errno::ESTALE),
            found => found,
        }
    }

    /// A placeholder belongs to the user of the replay process, so that the kernel lets the process change it.
    fn placeholder_attributes(&self, ino: Ino, kind: FileKind) -> Attributes {
        let time = Timestamp::default();
        Attributes {
            ino,
            kind,
            mode: 0o700,
            nlink: 1,
            uid: self.call.credentials.uid,
            gid: self.call.credentials.gid,
            rdev: 0,
            size: 0,
            allocated: 0,
            atime: time,
            mtime: time,
            ctime: time,
            btime: time,
            version: LogIndex(0),
            change: LogIndex(0),
        }
    }
}

/// If the kernel saw the link count 0, it would end the watches of the inode before its removal is replayed. The false
/// count does not last, because the kernel may cache attributes only if they equal the real ones.
fn with_a_link(attributes: Attributes) -> Attributes {
    Attributes { nlink: attributes.nlink.max(1), ..attributes }
}
