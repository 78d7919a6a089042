//! Turns the result of an operation into a reply to the kernel.
//!
//! The FUSE library fuser has one type for each kind of reply, and [`Respond`] is one trait for all of them.
//!
//! A reply also tells the kernel what it may cache: for how long it may keep attributes and names, and whether an open
//! file uses the page cache, or bypasses it with *direct IO*. The reply to an open gives the kernel a *handle*, the
//! number by which later requests name the open file. The mount keeps a few flags in the highest bits of that number.

use super::abi::translate::{GENERATION, NO_INODE, file_attr, kernel_lock_kind, kernel_lock_range, statx_attr};
use super::files::handles::OpenGuard;
use super::kernel_cache::directory_nodes::Route;
use super::kernel_cache::inode::Caller;
use super::mounted::Mounted;
use super::operations::contents::{READS_PAGES, Reported, SYNCS};
use super::operations::names::{Created, Entry, Opened};
use super::operations::waiting::UNCHECKED;
use super::operations::xattrs::lists_acl;
use bytes::Bytes;
use fuser::{
    Errno, FileHandle, FopenFlags, INodeNo, ReplyAttr, ReplyCreate, ReplyData, ReplyEmpty, ReplyEntry, ReplyLock,
    ReplyLseek, ReplyOpen, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr,
};
use keelfs_base::limits::NAME_BYTES_MAX;
use keelfs_fs::{Answer, Attributes, FileKind, Ino, LockHolder, Query, Space};
use keelfs_proxy::Capacity;
use std::time::Duration;

/// How files are opened, unless they [use the page cache](Mounted::uses_page_cache). They use direct IO, because a read
/// from cached pages is not atomic. The kernel may send their writes in parallel, because the cluster orders them.
const FILE_FLAGS: FopenFlags = FopenFlags::FOPEN_DIRECT_IO.union(FopenFlags::FOPEN_PARALLEL_DIRECT_WRITES);
/// How long the kernel may cache attributes in a snapshot. They never change, but the snapshot may be deleted.
const SNAPSHOT_TIME: Duration = Duration::from_secs(1);
/// The unit of `statfs(2)`, in bytes.
const STATFS_BLOCK_BYTES: u32 = 4096;

/// If the kernel no longer knows the request of a reply, fuser 0.21 logs an error. That is normal after the caller was
/// killed, so keelfs filters the line out of its log. Returns the target and the message of that line.
pub fn log_of_killed_caller() -> (&'static str, String) {
    let unknown = std::io::Error::from_raw_os_error(libc::ENOENT);
    ("fuser::reply", format!("Failed to send FUSE reply: {unknown}"))
}

/// A reply that is sent once. If it is dropped instead, for example by a panic, fuser replies with `EIO`.
pub trait Respond: Send + 'static {
    /// The result of the operation, from which the reply is made.
    type With: Send;
    fn respond(self, outcome: Result<Self::With, Errno>, mounted: &Mounted);
}

impl Mounted {
    /// Decide for how long the kernel may cache the `reported` attributes, which answer `query`. Then call `send` with
    /// that time, to send the reply.
    fn send_with_time(&self, query: &Query, reported: &Reported, send: impl FnOnce(Duration)) {
        let Reported { attributes, caller } = reported;
        let ino = attributes.ino;

        // The kernel may silently discard the attributes in a reply, and keep older ones. The notification that ends
        // the caching even causes that, for all replies in flight. So the kernel may cache only attributes that it
        // certainly has already, so that a discarded reply loses nothing. That is certain in two cases:
        // * The attributes are *settled*: the kernel has had all of them for a while.
        // * They are *steady*: the kernel has the newest mode, owner, link count and size, though perhaps older times.
        //
        // Neither case applies to a directory that the kernel may still have to move to its new parent, or that it
        // knows by several numbers (see `directory_nodes`).
        let mut kernel_has_them = false;
        if self.kernel.directory_nodes().has_one_stable_node(ino) {
            // An outdated ACL must not stay cached along with the attributes. The kernel drops the inode's ACLs before
            // it asks for the attributes, but not before a lookup. So a lookup cannot make the attributes settle.
            let drops_acls = !matches!(query, Query::Lookup { .. });
            let is_settled = self.kernel.inodes().with(ino, |inode| inode.settle(attributes, drops_acls, *caller));
            kernel_has_them = is_settled == Some(true) || self.is_steady(attributes, *caller);
        }

        // An *alias* is the kernel's number for an inode in a snapshot, or for a directory `.snapshots`. Only the
        // latter can change.
        if let Some(alias) = self.files.handles().alias(ino) {
            return send(if alias.is_snapshots_directory() { Duration::ZERO } else { SNAPSHOT_TIME });
        }

        // For two kinds of inodes, the kernel may not cache the attributes, so that it asks the mount before each use:
        // * A locked file that is read from cached pages. Only that request lets a read fail once the lock is lost.
        // * The mount's root, if it *follows* a path of the tree. The request makes the mount check whether another
        //   directory has taken that path.
        let is_locked_with_pages = || self.uses_page_cache(ino) && self.locks.is_locked(ino);
        let may_cache = kernel_has_them && !is_locked_with_pages() && !self.root.is_followed(ino);

        // The kernel may cache the attributes only while they are valid in the proxy's cache. `held` blocks
        // invalidations until the reply is sent. Otherwise an invalidation could reach the kernel before the reply, and
        // the kernel would then cache outdated attributes.
        let held = if may_cache { self.proxy.hold_attributes(ino) } else { None };
        let time = match held.as_ref().and_then(|held| held.validity(query, attributes)) {
            Some(validity) => self.kernel.grant_attributes(ino, &validity),
            None => Duration::ZERO,
        };
        send(time);
    }

    /// Whether the attributes are steady: the kernel certainly has the newest mode, owner, link count and size. It
    /// decides nothing by the times, so it may then cache the attributes although the times keep changing.
    fn is_steady(&self, attributes: &Attributes, caller: Caller) -> bool {
        let ino = attributes.ino;
        // In two cases, attributes never count as steady:
        // * With the option `notify`, the mount repeats the changes of other mounts as system calls, to raise inotify
        //   events. Those calls change the attributes in the kernel.
        // * When a file in the page cache changes, the mount must wait for the threads that may be reading its pages.
        //   It learns of those threads only from their requests for the attributes, which caching would prevent.
        if self.options.notify || (attributes.kind == FileKind::File && self.uses_page_cache(ino)) {
            return false;
        }

        // No attribute shows whether the kernel's copy of an ACL is current, so the inode must be known to have no ACL.
        let xattrs = self.proxy.cached(&Query::ListXattrs { ino });
        let lacks_acl = matches!(xattrs, Some(Ok(Answer::Bytes(names))) if !lists_acl(&names));
        lacks_acl && self.kernel.inodes().with(ino, |inode| inode.is_steady(attributes, caller)) == Some(true)
    }

    /// Whether some handles of this file are opened without direct IO.
    fn uses_page_cache(&self, ino: Ino) -> bool {
        self.options.pages || self.locks.indexes().needs_page_cache(ino)
    }

    /// The handle and the flags for the reply to a program that opens a file with these `open(2)` flags. `open` counts
    /// the file as open, and supplies the handle.
    fn opened(&self, ino: Ino, flags: i32, open: OpenGuard) -> (FileHandle, FopenFlags) {
        // If the flags say that `execve` opens the file, count it as a running program.
        self.files.handles().begin_run(ino, flags);
        let mut handle = open.into_handle().0;
        if flags & libc::O_DSYNC != 0 {
            handle |= SYNCS;
        }

        // Before Linux 6.6, SQLite can map its `-shm` file only if the file is open without direct IO. An open with one
        // of these flags is not SQLite's, and keeps direct IO: through the page cache, the kernel would split an
        // append.
        let stays_direct = flags & (libc::O_WRONLY | libc::O_APPEND | libc::O_DIRECT) != 0;
        if !stays_direct && self.locks.indexes().needs_page_cache(ino) {
            return (FileHandle(handle | READS_PAGES), FopenFlags::empty());
        }
        if !self.options.pages {
            return (FileHandle(handle), FILE_FLAGS);
        }

        // With the option `pages`, the kernel keeps current pages across opens, and read-only handles read from them.
        let has_current_pages =
            self.kernel.inodes().with(ino, |inode| inode.has_pages() && !inode.has_outdated_pages());
        let mut keep_cache = FopenFlags::empty();
        if has_current_pages == Some(true) {
            // `files::overlay` keeps `write(2)` and stores through a mapping from undoing each other, but only for
            // files that it knows to have pages. It learns of pages from the kernel's reads, and forgets them at the
            // file's last close. Kept pages are not read again, so feign a read. It ends at once, so any offset does.
            drop(self.files.overlay().page_read_arrived(ino, 0));
            keep_cache = FopenFlags::FOPEN_KEEP_CACHE;
        }
        match flags & (libc::O_ACCMODE | libc::O_DIRECT) {
            libc::O_RDONLY => (FileHandle(handle | READS_PAGES), keep_cache),
            _ => (FileHandle(handle), keep_cache | FILE_FLAGS),
        }
    }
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
    mounted.send_with_time(&query, &reported, |time| reply.attr(&time, &file_attr(&reported.attributes)))
});
respond!(ReplyStatx, Reported, |reply, mounted, reported| {
    let query = Query::Attributes { ino: reported.attributes.ino };
    mounted.send_with_time(&query, &reported, |time| reply.statx(&time, &statx_attr(&reported.attributes)))
});
respond!(ReplyOpen, Opened, |reply, mounted, Opened { attributes, flags, open, tid, .. }| {
    let (handle, reply_flags) = mounted.opened(attributes.ino, flags, open);
    mounted.fencing.note_open(attributes.ino, handle.0, tid, flags);
    reply.opened(handle, reply_flags)
});
respond!(ReplyCreate, Created, |reply, mounted, created| {
    // The reply gives the kernel a reference to the inode, which the kernel later returns with `forget`.
    created.entry.lookup.sent();
    let attributes = created.entry.attributes;
    // Under the option `pages`, `opened` lets a read-only handle use the page cache. The handle that creates a file is
    // exempt, so pass `O_RDWR` in place of `O_RDONLY`. Of the other flags, pass those about syncs and direct IO.
    let access = if created.flags & libc::O_WRONLY == 0 { libc::O_RDWR } else { libc::O_WRONLY };
    let kept_flags = created.flags & (libc::O_DSYNC | libc::O_APPEND | libc::O_DIRECT);
    let (handle, flags) = mounted.opened(attributes.ino, access | kept_flags, created.open);
    mounted.fencing.note_open(attributes.ino, handle.0, created.entry.caller.tid, created.flags);
    // The mount has recorded no grant for the new name or its attributes, so the kernel may cache neither.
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
// The used space is what the files hold. The log takes further space on disk, for example for deleted data. That space
// counts as free, but not as available, until it is reclaimed.
respond!(ReplyStatfs, (Capacity, Space), |reply, (capacity, space)| {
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
});

/// The reply to `setattr`. The kernel may not cache its attributes: the kernel accepts this kind of reply even after an
/// invalidation that is newer, and would then keep outdated attributes.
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

/// A reply that gives the kernel an inode at a name, as for a lookup or `mkdir`.
pub struct EntryReply {
    pub reply: ReplyEntry,
    /// How the request has reached the inode: by a name in some directory, or as `.` or `..`.
    pub route: Route,
}

impl Respond for EntryReply {
    type With = Entry;
    fn respond(self, outcome: Result<Entry, Errno>, mounted: &Mounted) {
        let EntryReply { reply, route } = self;
        let Entry { attributes, query, lookup, may_cache_name, caller } = match outcome {
            Ok(entry) => entry,
            Err(errno) => return reply.error(errno),
        };
        // The reply gives the kernel a reference to the inode, which the kernel later returns with `forget`.
        lookup.sent();

        // Choose the number by which the kernel will know the inode. Usually that is the inode's own number.
        let mut attr = file_attr(&attributes);
        if attributes.ino == mounted.root.ino() {
            // A lookup of `..` has found the mounted directory, which the kernel knows by a fixed number.
            attr.ino = INodeNo::ROOT;
        } else if attributes.kind == FileKind::Directory {
            // If another mount has moved the directory, and the kernel cannot follow, it gets a second number.
            attr.ino = mounted.kernel.directory_nodes().node_for_reply(attributes.ino, route, caller);
        }

        let name_time = if may_cache_name { mounted.kernel.name_time() } else { Duration::ZERO };
        let send = |time| reply.entry_with_ttls(&time, &name_time, &attr, GENERATION);
        match query {
            Some(query) => mounted.send_with_time(&query, &Reported { attributes, caller }, send),
            // An entry without a query has attributes that the kernel may not cache.
            None => send(Duration::ZERO),
        }
    }
}

/// The reply to a lookup. The result `Ok(None)` means that the name does not exist, and that the kernel may cache this.
pub struct LookupReply(pub EntryReply);

impl Respond for LookupReply {
    type With = Option<Entry>;
    fn respond(self, outcome: Result<Option<Entry>, Errno>, mounted: &Mounted) {
        let LookupReply(entry_reply) = self;
        match outcome {
            Ok(Some(entry)) => entry_reply.respond(Ok(entry), mounted),
            Ok(None) => {
                let name_time = mounted.kernel.name_time();
                entry_reply.reply.entry_with_ttls(&Duration::ZERO, &name_time, &NO_INODE, GENERATION);
            }
            Err(errno) => entry_reply.respond(Err(errno), mounted),
        }
    }
}

/// The reply to `opendir`. It has no flags, because the kernel caches no listings.
pub struct DirectoryReply {
    pub reply: ReplyOpen,
    /// The kernel's number of the directory.
    pub node: INodeNo,
}

impl Respond for DirectoryReply {
    type With = Opened;
    fn respond(self, outcome: Result<Opened, Errno>, mounted: &Mounted) {
        match outcome {
            Ok(opened) => {
                let mut handle = opened.open.into_handle().0;
                // While the majority is lost, the open may have been permitted by outdated permissions. The flag makes
                // the mount check them again before it lists the directory.
                if opened.is_unchecked {
                    handle |= UNCHECKED;
                }
                // Another directory may become the mount's root later, so record which one this handle has opened.
                if self.node == INodeNo::ROOT {
                    mounted.root.note_open(handle, opened.attributes.ino);
                }
                self.reply.opened(FileHandle(handle), FopenFlags::empty())
            }
            Err(errno) => self.reply.error(errno),
        }
    }
}

/// The reply with the value of an extended attribute, or with the list of names, for a buffer of `size` bytes. If
/// `size` is 0, the caller asks only for the length.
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
