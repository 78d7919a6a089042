//! One trait for all types of replies that fuser has.
//!
//! The kernel may keep names and attributes at most for as long as this mount may keep them itself. What an operation
//! has just changed is not kept: the mount hears of its own changes like everybody else.

use super::call::Mounted;
use super::handles::OpenGuard;
use super::names::{Created, Entry, Opened};
use super::pages::READS_PAGES;
use super::translate::{GENERATION, file_attr, kernel_lock_kind, kernel_lock_range, statx_attr};
use crate::fs::{Attributes, FileKind, LockHolder, Place, Query, Space};
use crate::limits::NAME_BYTES_MAX;
use crate::volume::{Capacity, Held};
use bytes::Bytes;
use fuser::{
    Errno, FileHandle, FopenFlags, ReplyAttr, ReplyCreate, ReplyData, ReplyEmpty, ReplyEntry, ReplyLock, ReplyLseek,
    ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr,
};
use std::time::Duration;

/// How files are opened, unless the mount option `pages` says otherwise. Direct IO: the kernel would revalidate cached pages by
/// modification time and size only, and a remote writer can restore both. Parallel writes: the cluster orders them, so the kernel
/// need not.
const FILE_FLAGS: FopenFlags = FopenFlags::FOPEN_DIRECT_IO.union(FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES);
/// The unit of `statfs(2)`, in bytes.
const STATFS_BLOCK_BYTES: u32 = 4096;

/// The target and message that fuser 0.19 logs as an error if the kernel no longer knows the request of a reply. This is normal
/// after the caller was killed, so the log suppresses it.
pub fn log_of_killed_caller() -> (&'static str, String) {
    let unknown = std::io::Error::from_raw_os_error(libc::ENOENT);
    ("fuser::reply", format!("Failed to send FUSE reply: {unknown}"))
}

/// A reply that is sent once. If it is dropped instead, for example by a panic, fuser replies with `EIO`.
pub trait Respond: Send + 'static {
    type With: Send;
    fn respond(self, outcome: Result<Self::With, Errno>, mounted: &Mounted);
}

/// How long the kernel may keep a name, and the attributes behind it.
#[derive(Clone, Copy, Debug, Default)]
pub struct Times {
    pub name: Duration,
    pub attributes: Duration,
}

impl Mounted {
    /// How long the kernel may keep these attributes as the answer to a query.
    pub fn times(&self, held: Option<&Held<'_>>, query: &Query, attributes: &Attributes) -> Times {
        let Some(validity) = held.and_then(|held| held.validity(query, attributes)) else { return Times::default() };
        let mut times = Times::default();
        if let Query::Lookup { parent, name } = query {
            let place = Place { parent: *parent, name: name.clone() };
            times.name = self.cached_names.grant(place, attributes, validity.time);
        }
        if !self.must_ask_before_use(attributes) {
            times.attributes = self.cached_attributes.grant(attributes.ino, &validity);
        }
        times
    }

    /// Whether the kernel must ask again before it uses cached names of this directory, or cached pages of this file.
    fn must_ask_before_use(&self, inode: &Attributes) -> bool {
        if inode.kind == FileKind::Directory {
            return self.cached_names.has_outdated(inode.ino);
        }
        // A handle that has lost its locks must not read.
        self.pages.get().is_some() && (self.handles.has_outdated_pages(inode) || self.locks.is_locked(inode.ino))
    }

    /// The reply to a program that opens a file with these flags.
    fn opened(&self, file: &Attributes, flags: i32, open: OpenGuard) -> (FileHandle, FopenFlags) {
        let handle = open.into_handle();
        if self.pages.get().is_none() {
            return (handle, FILE_FLAGS);
        }
        let kept = match self.handles.pages_since(file.ino) {
            Some(version) if version >= file.version => {
                // The overlay has forgotten them if nobody had the file open.
                drop(self.overlay.page_read_arrived(file.ino));
                FopenFlags::FOPEN_KEEP_CACHE
            }
            Some(_) => FopenFlags::empty(),
            None => {
                self.handles.set_pages_since(file.ino, file.version);
                FopenFlags::empty()
            }
        };
        match flags & (libc::O_ACCMODE | libc::O_DIRECT) {
            libc::O_RDONLY => (FileHandle(handle.0 | READS_PAGES), kept),
            _ => (handle, kept | FILE_FLAGS),
        }
    }
}

macro_rules! respond {
    ($reply:ty, $with:ty, |$r:ident, $value:pat_param| $answer:expr) => {
        respond!($reply, $with, |$r, _mounted, $value| $answer);
    };
    ($reply:ty, $with:ty, |$r:ident, $mounted:ident, $value:pat_param| $answer:expr) => {
        impl Respond for $reply {
            type With = $with;
            fn respond(self, outcome: Result<$with, Errno>, $mounted: &Mounted) {
                let $r = self;
                match outcome {
                    Ok($value) => $answer,
                    Err(errno) => $r.error(errno),
                }
            }
        }
    };
}

respond!(ReplyEmpty, (), |reply, ()| reply.ok());
respond!(ReplyData, Bytes, |reply, bytes| reply.data(&bytes));
respond!(ReplyEntry, Entry, |reply, mounted, entry| {
    let held = mounted.volume.hold_answers();
    let times = entry.query.as_ref().map(|query| mounted.times(held.as_ref(), query, &entry.attributes));
    let Times { name, attributes } = times.unwrap_or_default();
    entry.lookup.sent();
    reply.entry_with_ttls(&attributes, &name, &file_attr(&entry.attributes), GENERATION)
});
respond!(ReplyAttr, Attributes, |reply, mounted, attributes| {
    let held = mounted.volume.hold_answers();
    let times = mounted.times(held.as_ref(), &Query::Attributes { ino: attributes.ino }, &attributes);
    reply.attr(&times.attributes, &file_attr(&attributes))
});
respond!(ReplyStatx, Attributes, |reply, mounted, attributes| {
    let held = mounted.volume.hold_answers();
    let times = mounted.times(held.as_ref(), &Query::Attributes { ino: attributes.ino }, &attributes);
    reply.statx(&times.attributes, &statx_attr(&attributes))
});
respond!(ReplyOpen, Opened, |reply, mounted, Opened { attributes, flags, open }| {
    let (handle, flags) = mounted.opened(&attributes, flags, open);
    reply.opened(handle, flags)
});
respond!(ReplyCreate, Created, |reply, mounted, created| {
    created.entry.lookup.sent();
    let attributes = created.entry.attributes;
    let (handle, flags) = mounted.opened(&attributes, libc::O_RDWR, created.open);
    reply.created(&Duration::ZERO, &file_attr(&attributes), GENERATION, handle, flags)
});
respond!(ReplyWrite, u32, |reply, length| reply.written(length));
respond!(ReplyLseek, i64, |reply, offset| reply.offset(offset));
respond!(ReplyLock, Option<LockHolder>, |reply, holder| match holder {
    None => reply.locked(0, 0, libc::F_UNLCK, 0),
    Some(LockHolder { range, mode, pid, .. }) => {
        let (start, end) = kernel_lock_range(range);
        reply.locked(start, end, kernel_lock_kind(mode), pid)
    }
});
// Used space is what files hold. The rest of the log is neither used nor available until it is reclaimed.
respond!(ReplyStatfs, (Capacity, Space), |reply, (capacity, space)| {
    let blocks = |bytes: u64| bytes / u64::from(STATFS_BLOCK_BYTES);
    let (used, on_disk) = (blocks(space.usage.bytes), blocks(capacity.free_bytes));
    // Files that share data can add up to more than the size of the disk.
    let total = blocks(capacity.total_bytes).max(used.saturating_add(on_disk));
    // Inodes need no space of their own on disk, so at least as many can be created as there are free blocks.
    let inodes = space.usage.inodes.saturating_add(on_disk);
    // Below a quota, the quota is the file system.
    let (total, free) =
        space.bytes.map_or((total, total.saturating_sub(used)), |room| (blocks(room.limit), blocks(room.available)));
    let (inodes, free_inodes) = space.files.map_or((inodes, on_disk), |room| (room.limit, room.available));
    let (block, name) = (STATFS_BLOCK_BYTES, NAME_BYTES_MAX as u32);
    reply.statfs(total, free, free.min(on_disk), inodes, free_inodes, block, name, block)
});

/// The reply to `opendir`. It has no flags, because the kernel caches no listings.
pub struct DirectoryReply(pub ReplyOpen);

impl Respond for DirectoryReply {
    type With = Opened;
    fn respond(self, outcome: Result<Opened, Errno>, _: &Mounted) {
        match outcome {
            Ok(opened) => self.0.opened(opened.open.into_handle(), FopenFlags::empty()),
            Err(errno) => self.0.error(errno),
        }
    }
}

/// An attribute value for a buffer of `room` bytes. With 0 the caller asks for the length only.
pub struct XattrReply {
    pub reply: ReplyXattr,
    pub room: u32,
}

impl Respond for XattrReply {
    type With = Bytes;
    fn respond(self, outcome: Result<Bytes, Errno>, _: &Mounted) {
        match outcome {
            Ok(bytes) if self.room == 0 => self.reply.size(bytes.len() as u32),
            Ok(bytes) if bytes.len() > self.room as usize => self.reply.error(Errno::ERANGE),
            Ok(bytes) => self.reply.data(&bytes),
            Err(errno) => self.reply.error(errno),
        }
    }
}
