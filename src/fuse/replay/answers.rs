//! The answers to the requests of the [replay process](super), which repeats the changes of other mounts as system
//! calls.
//!
//! The changes have happened already, so no answer sends a command. For example, `unlink` only succeeds, and the kernel
//! raises `IN_DELETE`. The adapter refuses all requests of the process that are not answered here.
//!
//! The process is [shown](crate::callers::replay) some names as they were before the change. No other process sees
//! them, because the kernel caches no names with `notify`. An inode of the tree always has its present attributes,
//! which reach the kernel as those of any other reply do ([`coherence`](crate::operations::coherence)).

use super::calls::{PROBE, PROBE_ERROR};
use crate::abi::translate;
use crate::callers::replay::stands_for_directory;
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

/// The handle of the files that the process opens. The mount does not count them.
pub const HANDLE: u64 = 1 << 62;
/// How long a request may wait for the cluster. The process may hold the lock of a directory meanwhile.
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
            Some(shown) => self.entry(shown.ok_or(Errno::ENOENT)?).await.map(Some),
            None => self.call.lookup(parent, name).await,
        }
    }

    pub async fn make(self, parent: Ino, name: &OsStr, is_directory: bool) -> Result<Entry, Errno> {
        self.change_name(parent, name)?;
        self.entry(self.call.mounted.replay.placeholder(is_directory)).await
    }

    /// Permit the change of a name only if it is one of the shown names. The kernel really unlinks or moves the inode
    /// that it has found, and only at a shown name is that the planned inode.
    pub fn change_name(&self, parent: Ino, name: &OsStr) -> Result<(), Errno> {
        let shown = self.call.mounted.replay.shown(parent, &translate::name(name)?);
        if shown.is_some() { Ok(()) } else { Err(Errno::ESTALE) }
    }

    pub fn rename(&self, from: INodeNo, name: &OsStr, to: INodeNo, new_name: &OsStr) -> Result<(), Errno> {
        let mounted = &self.call.mounted;
        self.change_name(mounted.ino(from), name)?;
        self.change_name(mounted.ino(to), new_name)?;
        if let Some(moved) = mounted.replay.shown(mounted.ino(from), &translate::name(name)?).flatten() {
            mounted.kernel.directory_nodes().note_rename(moved, from, to);
        }
        Ok(())
    }

    pub async fn get_attributes(self, number: INodeNo) -> Result<Reported, Errno> {
        let ino = self.call.current_ino(number).await?;
        let found = self.call.prepare_reply(self.attributes(ino).await?, Purpose::Unknown).await;
        Ok(Reported { attributes: with_a_name(found), caller: self.call.caller() })
    }

    pub async fn set_attributes(self, ino: Ino) -> Result<Attributes, Errno> {
        let found = self.call.prepare_reply(self.attributes(ino).await?, Purpose::Unknown).await;
        self.call.mounted.replay.note_changed(ino);
        Ok(with_a_name(self.call.before_unconditional_reply(found, LATE_TIME).await))
    }

    /// Read an attribute. The kernel caches an access list for all processes, so the answer must be the real one.
    pub async fn xattr(self, ino: Ino, name: &OsStr) -> Result<Bytes, Errno> {
        if stands_for_directory(ino).is_some() {
            return Err(Errno::NO_XATTR);
        }
        self.call.xattr(ino, name).await.map_err(|error| if error == Errno::ESTALE { Errno::NO_XATTR } else { error })
    }

    async fn entry(&self, ino: Ino) -> Result<Entry, Errno> {
        let entry = self.call.entry(self.attributes(ino).await?).await?;
        Ok(Entry { attributes: with_a_name(entry.attributes), ..entry })
    }

    async fn attributes(&self, ino: Ino) -> Result<Attributes, Errno> {
        if let Some(is_directory) = stands_for_directory(ino) {
            return Ok(self.placeholder(ino, is_directory));
        }
        match self.call.attributes(ino).await {
            // The kernel may still watch an inode that the cluster has deleted.
            Err(Errno::ESTALE) => self.call.inodes().with(ino, |inode| inode.newest).ok_or(Errno::ESTALE),
            found => found,
        }
    }

    fn placeholder(&self, ino: Ino, is_directory: bool) -> Attributes {
        let kind = if is_directory { FileKind::Directory } else { FileKind::File };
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

/// These attributes with at least one link. Without a link, the kernel would end the watches of the inode before its
/// removal is replayed. The kernel may not cache attributes that differ from the real ones.
fn with_a_name(attributes: Attributes) -> Attributes {
    Attributes { nlink: attributes.nlink.max(1), ..attributes }
}
