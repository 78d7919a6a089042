//! The answers to the replay process. None of them sends a command, and the adapter refuses all its other requests.
//!
//! Only names are of the past, and with `notify` the kernel caches no names. An inode of the tree always has its present
//! attributes, which reach the kernel as those of any other reply do ([`coherence`](crate::operations::coherence)).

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
pub struct Replayed(Call);

impl Replayed {
    pub fn new(call: Call) -> Replayed {
        Replayed(Call { deadline: call.deadline.min(Instant::now() + REQUEST_TIME), ..call })
    }

    pub async fn lookup(self, parent: Ino, name: &OsStr) -> Result<Option<Entry>, Errno> {
        if name == PROBE {
            return Err(Errno::from_i32(PROBE_ERROR));
        }
        match self.0.mounted.replay.shown(parent, &translate::name(name)?) {
            Some(shown) => self.entry(shown.ok_or(Errno::ENOENT)?).await.map(Some),
            None => self.0.lookup(parent, name).await,
        }
    }

    pub async fn make(self, parent: Ino, name: &OsStr, is_directory: bool) -> Result<Entry, Errno> {
        self.change_names(&[(parent, name)])?;
        self.entry(self.0.mounted.replay.placeholder(is_directory)).await
    }

    /// The kernel really unlinks or moves the inodes that it has found. They are the planned ones only among the shown names.
    pub fn change_names(&self, names: &[(Ino, &OsStr)]) -> Result<(), Errno> {
        names.iter().try_for_each(|(parent, name)| {
            self.0.mounted.replay.shown(*parent, &translate::name(name)?).map(drop).ok_or(Errno::ESTALE)
        })
    }

    pub fn rename(&self, (from, name): (INodeNo, &OsStr), (to, new_name): (INodeNo, &OsStr)) -> Result<(), Errno> {
        let mounted = &self.0.mounted;
        self.change_names(&[(mounted.ino(from), name), (mounted.ino(to), new_name)])?;
        if let Some(moved) = mounted.replay.shown(mounted.ino(from), &translate::name(name)?).flatten() {
            mounted.kernel.directory_nodes().note_rename(moved, from, to);
        }
        Ok(())
    }

    pub async fn get_attributes(self, number: INodeNo) -> Result<Reported, Errno> {
        let ino = self.0.current_ino(number).await?;
        let found = self.0.prepare_reply(self.attributes(ino).await?, Purpose::Unknown).await;
        Ok(Reported { attributes: with_a_name(found), caller: self.0.caller() })
    }

    pub async fn set_attributes(self, ino: Ino) -> Result<Attributes, Errno> {
        let found = self.0.prepare_reply(self.attributes(ino).await?, Purpose::Unknown).await;
        self.0.mounted.replay.note_changed(ino);
        Ok(with_a_name(self.0.before_unconditional_reply(found, LATE_TIME).await))
    }

    /// The kernel keeps an access list for all processes, so it must be the real one.
    pub async fn xattr(self, ino: Ino, name: &OsStr) -> Result<Bytes, Errno> {
        if stands_for_directory(ino).is_some() {
            return Err(Errno::NO_XATTR);
        }
        self.0.xattr(ino, name).await.map_err(|error| if error == Errno::ESTALE { Errno::NO_XATTR } else { error })
    }

    async fn entry(&self, ino: Ino) -> Result<Entry, Errno> {
        let entry = self.0.entry(self.attributes(ino).await?).await?;
        Ok(Entry { attributes: with_a_name(entry.attributes), ..entry })
    }

    async fn attributes(&self, ino: Ino) -> Result<Attributes, Errno> {
        if let Some(is_directory) = stands_for_directory(ino) {
            return Ok(self.placeholder(ino, is_directory));
        }
        match self.0.attributes(ino).await {
            // The kernel may still watch an inode that the cluster has deleted.
            Err(Errno::ESTALE) => self.0.inodes().with(ino, |inode| inode.newest).ok_or(Errno::ESTALE),
            found => found,
        }
    }

    fn placeholder(&self, ino: Ino, is_directory: bool) -> Attributes {
        let (kind, time) = (if is_directory { FileKind::Directory } else { FileKind::File }, Timestamp::default());
        Attributes {
            ino,
            kind,
            mode: 0o700,
            nlink: 1,
            uid: self.0.credentials.uid,
            gid: self.0.credentials.gid,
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

/// Without a link, the kernel would end the watches of an inode before its removal is replayed. It caches no attributes
/// that differ from the real ones.
fn with_a_name(attributes: Attributes) -> Attributes {
    Attributes { nlink: attributes.nlink.max(1), ..attributes }
}
