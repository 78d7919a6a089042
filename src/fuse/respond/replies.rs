//! How each kind of result becomes a reply. fuser has one type for each kind of reply. [`Respond`] covers them all, so
//! that the same code can run any request and send its result.

use crate::abi::translate::{GENERATION, file_attr, kernel_lock_kind, kernel_lock_range, statx_attr};
use crate::files::failed_writes::Writer;
use crate::mounted::Mounted;
use crate::operations::contents::Reported;
use crate::operations::names::{Created, Opened};
use crate::operations::waiting::UNCHECKED;
use bytes::Bytes;
use fuser::{
    Errno, FileHandle, FopenFlags, INodeNo, LockType, ReplyAttr, ReplyCopyFileRange, ReplyCreate, ReplyData,
    ReplyEmpty, ReplyLock, ReplyLseek, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr,
};
use keelfs_base::limits::NAME_BYTES_MAX;
use keelfs_fs::{Attributes, LockHolder, Query, Space};
use keelfs_proxy::Capacity;
use std::time::Duration;

const STATFS_BLOCK_BYTES: u32 = 4096;

/// If the kernel no longer knows the request of a reply, fuser 0.23 logs an error. That is normal after the caller was
/// killed, so keelfs filters the line out of its log. Returns the target and the message of that line.
pub fn log_of_killed_caller() -> (&'static str, String) {
    let unknown = std::io::Error::from_raw_os_error(libc::ENOENT);
    ("fuser::reply", format!("Failed to send FUSE reply: {unknown}"))
}

/// A reply that is sent once. If it is dropped instead, for example by a panic, fuser replies with `EIO`.
pub trait Respond: Send + 'static {
    /// The result of the operation.
    type With: Send;
    fn respond(self, outcome: Result<Self::With, Errno>, mounted: &Mounted);
}

/// Implement [`Respond`] for a reply of fuser: `respond!(reply type, result type, |reply, result| send it)`. The
/// closure may also have the form `|reply, mounted, result|`. It handles only a success; an error is sent as its
/// number.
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
respond!(ReplyAttr, Reported, |reply, mounted, reported| {
    let query = Query::Attributes { ino: reported.attributes.ino };
    mounted.send_with_cache_time(&query, &reported, |time| reply.attr(&time, &file_attr(&reported.attributes)))
});
respond!(ReplyStatx, Reported, |reply, mounted, reported| {
    let query = Query::Attributes { ino: reported.attributes.ino };
    mounted.send_with_cache_time(&query, &reported, |time| reply.statx(&time, &statx_attr(&reported.attributes)))
});
respond!(ReplyOpen, Opened, |reply, mounted, Opened { attributes, flags, open, tid, .. }| {
    let (handle, reply_flags) = mounted.make_handle(attributes.ino, flags, open);
    mounted.fencing.note_open(attributes.ino, handle.0, tid, flags);
    reply.opened(handle, reply_flags)
});
respond!(ReplyCreate, Created, |reply, mounted, created| {
    created.entry.lookup.sent();
    let attributes = created.entry.attributes;
    let (handle, flags) = mounted.make_handle(attributes.ino, flags_of_creating_handle(created.flags), created.open);
    mounted.fencing.note_open(attributes.ino, handle.0, created.entry.caller.tid, created.flags);
    // The new name and its attributes have no grant.
    reply.created(&Duration::ZERO, &file_attr(&attributes), GENERATION, handle, flags)
});
respond!(ReplyWrite, u32, |reply, length| reply.written(length));
respond!(ReplyCopyFileRange, u64, |reply, length| reply.copied(length));
respond!(ReplyLseek, u64, |reply, offset| reply.offset(offset));
respond!(ReplyLock, Option<LockHolder>, |reply, holder| match holder {
    None => reply.locked(0, 0, LockType::Unlock, 0),
    Some(LockHolder { range, mode, pid, .. }) => {
        let (start, end) = kernel_lock_range(range);
        reply.locked(start, end, kernel_lock_kind(mode), pid)
    }
});
respond!(ReplyStatfs, (Capacity, Space), |reply, (capacity, space)| send_statfs(reply, capacity, space));

/// These flags give the program no further access: the kernel keeps the access mode that the program has asked for.
fn flags_of_creating_handle(flags: i32) -> i32 {
    // The handle that creates a file always bypasses the page cache, even under the option `pages`.
    let access = if flags & libc::O_WRONLY == 0 { libc::O_RDWR } else { libc::O_WRONLY };
    let kept_flags = flags & (libc::O_DSYNC | libc::O_APPEND | libc::O_DIRECT);
    access | kept_flags
}

/// The used space is what the files hold. The log takes further space on disk, for example for deleted data. That space
/// counts as free, but not as available, until it is reclaimed.
fn send_statfs(reply: ReplyStatfs, capacity: Capacity, space: Space) {
    let blocks = |bytes: u64| bytes / u64::from(STATFS_BLOCK_BYTES);
    let used = blocks(space.usage.bytes);
    let free_on_disk = blocks(capacity.free_bytes);
    // Files that share data can add up to more than the size of the disk.
    let disk_blocks = blocks(capacity.total_bytes).max(used.saturating_add(free_on_disk));

    // In a directory with a quota, `df` shows the quota as the size of the file system.
    let (total, free) = match space.bytes {
        Some(quota) => (blocks(quota.limit), blocks(quota.available)),
        None => (disk_blocks, disk_blocks.saturating_sub(used)),
    };
    let (inodes, free_inodes) = match space.files {
        Some(quota) => (quota.limit, quota.available),
        // Inodes need no space of their own on disk, so at least as many can be created as there are free blocks.
        None => (space.usage.inodes.saturating_add(free_on_disk), free_on_disk),
    };
    let available = free.min(free_on_disk);
    let name_bytes = NAME_BYTES_MAX as u32;
    reply.statfs(total, free, available, inodes, free_inodes, STATFS_BLOCK_BYTES, name_bytes, STATFS_BLOCK_BYTES)
}

/// The kernel accepts the reply to `setattr` even if the mount has invalidated the attributes meanwhile, so it must
/// have no cache time.
pub struct SetattrReply(pub ReplyAttr);

impl Respond for SetattrReply {
    type With = Attributes;
    fn respond(self, outcome: Result<Attributes, Errno>, _: &Mounted) {
        match outcome {
            Ok(attributes) => self.0.attr(&Duration::ZERO, &file_attr(&attributes)),
            Err(errno) => self.0.error(errno),
        }
    }
}

/// A failure is recorded, whatever its cause, to recognize the truncation that the kernel may send next.
pub struct WriteReply {
    pub reply: ReplyWrite,
    pub writer: Writer,
}

impl Respond for WriteReply {
    type With = u32;
    fn respond(self, outcome: Result<u32, Errno>, mounted: &Mounted) {
        if outcome.is_err() {
            mounted.files.failed_writes().insert(self.writer);
        }
        self.reply.respond(outcome, mounted);
    }
}

/// The reply to `opendir` has no flags, because the kernel caches no listings.
pub struct DirectoryReply {
    pub reply: ReplyOpen,
    pub node: INodeNo,
}

impl Respond for DirectoryReply {
    type With = Opened;
    fn respond(self, outcome: Result<Opened, Errno>, mounted: &Mounted) {
        match outcome {
            Ok(opened) => {
                let mut handle = opened.open.into_handle().0;
                if opened.is_unchecked {
                    handle |= UNCHECKED;
                }
                // Another directory may become the mount's root before the close.
                if self.node == INodeNo::ROOT {
                    mounted.root.note_open(handle, opened.attributes.ino);
                }
                self.reply.opened(FileHandle(handle), FopenFlags::empty())
            }
            Err(errno) => self.reply.error(errno),
        }
    }
}

/// If `size` is 0, the caller asks only for the length.
pub struct XattrReply {
    pub reply: ReplyXattr,
    pub size: u32,
}

impl Respond for XattrReply {
    type With = Bytes;
    fn respond(self, outcome: Result<Bytes, Errno>, _: &Mounted) {
        match outcome {
            Ok(bytes) if self.size == 0 => self.reply.size(bytes.len() as u32),
            Ok(bytes) if bytes.len() > self.size as usize => self.reply.error(Errno::ERANGE),
            Ok(bytes) => self.reply.data(&bytes),
            Err(errno) => self.reply.error(errno),
        }
    }
}
