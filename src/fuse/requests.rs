//! Where a system call arrives: fuser reads each request of the kernel from `/dev/fuse`, and calls its handler here.
//!
//! Most handlers only convert the arguments, and start a task ([`Adapter::run`]). The task runs an
//! [operation](crate::operations), and replies with its result. For example, `rm note` arrives in `unlink`, whose task
//! runs [`Call::remove`], which sends the command `Unlink` to the cluster.
//!
//! With the mount option `notify`, a child of the mount, the [replay process](crate::replay), repeats the changes of
//! other mounts as system calls, so that the kernel raises inotify events. Its requests get special answers, which
//! change nothing ([`Adapter::run_replayed`]).
//!
//! The kernel names an open file by a *handle*, and an inode by a number of its own (`INodeNo`). [`Call::ino`] converts
//! that number to an inode of the tree. Outside a task, `self.mounted.ino` does the same.
//!
//! Snapshots are read-only, so two other conversions protect them:
//!
//! * [`Call::live_ino`] fails with `EROFS` for an inode in a snapshot.
//! * [`Call::ino_to_change`] fails likewise. But for `.snapshots`, the made-up directory that lists the snapshots, it
//!   creates a real directory in that place. A program such as `rsync` may want a directory of that name for itself.
//!
//! Invariants:
//!
//! * Only the tasks talk to the cluster, so a slow request does not delay other programs. A handler waits only while
//!   the mount has too many requests in flight.
//! * The tasks run in no particular order. A thread's calls keep their order, because each waits for its reply. The
//!   log orders the calls that overlap.

use super::abi::translate::{self, CreateMode};
use super::adapter::{Adapter, NO_DATA};
use super::callers::UNKNOWN_THREAD;
use super::files::alias::is_alias;
use super::files::failed_writes::Writer;
use super::kernel_cache::directory_nodes::Route;
use super::mount::origin::Origin;
use super::operations::call::Call;
use super::operations::contents::{Position, WriteAt};
use super::operations::locks::LockRequest;
use super::operations::names::{Removal, RenameNodes};
use super::replay::answers;
use super::respond::{DirectoryReply, EntryReply, LookupReply, Respond, SetattrReply, WriteReply, XattrReply};
use bytes::Bytes;
use fuser::{
    AccessFlags, CopyFileRangeFlags, Errno, FallocateFlags, FileHandle, FileType, Filesystem, FopenFlags, INodeNo,
    IoctlFlags, KernelConfig, LockType, Mode, OpenFlags, Owner, PollEvents, PollNotifier, RenameFlags, ReplyAttr,
    ReplyBmap, ReplyCopyFileRange, ReplyCreate, ReplyData, ReplyDirectory, ReplyEmpty, ReplyEntry, ReplyIoctl,
    ReplyLock, ReplyLseek, ReplyOpen, ReplyPoll, ReplyStatfs, ReplyStatx, ReplyWrite, ReplyXattr, Request, RequestId,
    SecurityContext, SetAttr, StatxMask, Whence, WriteFlags, XattrFlags,
};
use keelfs_fs::{AttributeChanges, CAPABILITIES, FileKind, LockMode, LockOwner, LockRange, NewNode};
use std::ffi::OsStr;
use std::future::ready;
use std::os::unix::ffi::OsStrExt;
use std::path::Path;
use std::time::Duration;

struct LockArguments {
    inode: INodeNo,
    handle: FileHandle,
    owner: LockOwner,
    pid: u32,
    range: LockRange,
    kind: LockType,
    sleep: bool,
}

impl Adapter {
    fn set_lock(&self, request: &Request, arguments: LockArguments, reply: ReplyEmpty) {
        let LockArguments { inode, handle, owner, pid, range, kind, sleep } = arguments;
        let mode = translate::lock_mode(kind);
        let ino = self.mounted.ino(inode);
        // Nobody can get an exclusive lock in a snapshot, so a shared lock needs no record.
        if is_alias(ino) {
            return if mode == LockMode::Exclusive { reply.error(Errno::EROFS) } else { reply.ok() };
        }
        let wait = sleep && mode != LockMode::Unlock;
        // The operation decides on `is_claimed`.
        let lock = LockRequest { ino, handle: handle.0, owner, range, mode, pid, wait, is_claimed: false };
        self.lock(request, lock, reply);
    }

    /// `mknod`, `mkdir` and `symlink`. `to_create` is an error if the file type in a `mknod` is invalid.
    fn make(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: CreateMode,
        to_create: Result<NewNode, Errno>,
        reply: ReplyEntry,
    ) {
        let name = name.to_owned();
        let reply = EntryReply { reply, route: Route::Name { parent } };
        if self.is_replay(request) {
            let parent = self.mounted.ino(parent);
            let kind = if to_create == Ok(NewNode::Directory) { FileKind::Directory } else { FileKind::File };
            return self
                .run_replayed(request, reply, move |replayed| async move { replayed.make(parent, &name, kind).await });
        }
        self.run_change(request, NO_DATA, reply, move |call| async move {
            let parent = call.ino_to_change(parent).await?;
            call.make(parent, &name, to_create?, mode).await
        });
    }

    /// Without write-behind, every completed write is durable. The reply is then `ENOSYS`, which the kernel takes for a
    /// success, and it never asks again. At an `fsync` the kernel still writes mapped pages back, and reports their
    /// errors (fs/fuse/file.c, `fuse_fsync`).
    fn sync(&self, request: &Request, inode: INodeNo, handle: Option<u64>, reply: ReplyEmpty) {
        // An earlier mount at this path counts too, because it may have queued or lost changes of the caller.
        let involves_write_behind = self.mounted.fencing.losses().is_some();
        if !involves_write_behind {
            return reply.error(Errno::ENOSYS);
        }
        self.run(request, NO_DATA, reply, |call| async move { call.sync(call.ino(inode), handle).await });
    }

    fn remove(&self, request: &Request, parent: INodeNo, name: &OsStr, removal: Removal, reply: ReplyEmpty) {
        let name = name.to_owned();
        if self.is_replay(request) {
            let parent = self.mounted.ino(parent);
            return self.run_replayed(request, reply, |replayed| ready(replayed.permit_name_change(parent, &name)));
        }
        self.run_change(request, NO_DATA, reply, move |call| async move {
            let parent = call.live_ino(parent).await?;
            call.remove(parent, &name, removal).await
        });
    }
}

impl Filesystem for Adapter {
    fn init(&mut self, _: &Request, config: &mut KernelConfig) -> std::io::Result<()> {
        self.negotiate(config)
    }

    fn destroy(&self) {
        self.mounted.files.handles().close_all();
        for (ino, owner) in self.mounted.locks.all_released() {
            self.mounted.release(ino, vec![owner]);
        }
    }

    // --- names

    fn lookup(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let route = match name.as_bytes() {
            b"." => Route::Itself(parent),
            b".." => Route::Upwards,
            _ if self.is_replay(request) => Route::Replay { parent },
            _ => Route::Name { parent },
        };
        let name = name.to_owned();
        let reply = LookupReply(EntryReply { reply, route });
        if self.is_replay(request) {
            let parent = self.mounted.ino(parent);
            return self.run_replayed(
                request,
                reply,
                move |replayed| async move { replayed.lookup(parent, &name).await },
            );
        }
        self.run(request, NO_DATA, reply, move |call| async move { call.lookup(call.ino(parent), &name).await });
    }

    fn forget(&self, _: &Request, inode: INodeNo, lookups: u64) {
        self.mounted.kernel.directory_nodes().forget(inode, lookups);
        self.mounted.files.handles().forget(self.mounted.ino(inode), lookups);
    }

    fn mknod(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        kind: FileType,
        mode: Mode,
        umask: Mode,
        rdev: u32,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyEntry,
    ) {
        self.make(request, parent, name, CreateMode::new(mode, umask), translate::new_node(kind, rdev), reply);
    }

    fn mkdir(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyEntry,
    ) {
        self.make(request, parent, name, CreateMode::new(mode, umask), Ok(NewNode::Directory), reply);
    }

    fn symlink(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        target: &Path,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyEntry,
    ) {
        let target = Bytes::copy_from_slice(target.as_os_str().as_bytes());
        let mode = CreateMode { mode: 0o777, umask: 0 };
        self.make(request, parent, name, mode, Ok(NewNode::Symlink { target }), reply);
    }

    fn link(&self, request: &Request, inode: INodeNo, parent: INodeNo, name: &OsStr, reply: ReplyEntry) {
        let name = name.to_owned();
        let reply = EntryReply { reply, route: Route::Name { parent } };
        self.run_change(request, NO_DATA, reply, move |call| async move {
            // A link to a file in a snapshot fails as a link across file systems does.
            let ino = call.live_ino(inode).await.or(Err(Errno::EXDEV))?;
            let parent = call.ino_to_change(parent).await?;
            call.link(ino, parent, &name).await
        });
    }

    fn unlink(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(request, parent, name, Removal::File, reply);
    }

    fn rmdir(&self, request: &Request, parent: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        self.remove(request, parent, name, Removal::Directory, reply);
    }

    fn rename(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        new_parent: INodeNo,
        new_name: &OsStr,
        flags: RenameFlags,
        _: Option<Owner>,
        reply: ReplyEmpty,
    ) {
        if self.is_replay(request) {
            return self
                .run_replayed(request, reply, |replayed| ready(replayed.rename(parent, name, new_parent, new_name)));
        }
        let name = name.to_owned();
        let new_name = new_name.to_owned();
        self.run_change(request, NO_DATA, reply, move |call| async move {
            let from = translate::location(call.live_ino(parent).await?, &name)?;
            let to = translate::location(call.ino_to_change(new_parent).await?, &new_name)?;
            let nodes = RenameNodes { from: parent, to: new_parent };
            call.rename(from, to, translate::rename_options(flags)?, nodes).await
        });
    }

    fn create(
        &self,
        request: &Request,
        parent: INodeNo,
        name: &OsStr,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyCreate,
    ) {
        let name = name.to_owned();
        let mode = CreateMode::new(mode, umask);
        self.run_change(request, NO_DATA, reply, move |call| async move {
            let parent = call.ino_to_change(parent).await?;
            call.create(parent, &name, mode, flags.0).await
        });
    }

    fn tmpfile(
        &self,
        request: &Request,
        parent: INodeNo,
        mode: Mode,
        umask: Mode,
        flags: OpenFlags,
        _kill_suid_gid: bool,
        _: Owner,
        _: &[SecurityContext],
        reply: ReplyCreate,
    ) {
        let mode = CreateMode::new(mode, umask);
        self.run_change(request, NO_DATA, reply, move |call| async move {
            let parent = call.live_ino(parent).await?;
            call.create_nameless(parent, mode, flags.0).await
        });
    }

    // --- open files and directories

    fn open(&self, request: &Request, inode: INodeNo, flags: OpenFlags, _kill_suid_gid: bool, reply: ReplyOpen) {
        if self.is_replay(request) {
            // The replay process opens a file only to raise the event of a close. With these flags, that neither
            // touches the file's cached pages nor causes a `flush`.
            let flags = FopenFlags::FOPEN_DIRECT_IO | FopenFlags::FOPEN_KEEP_CACHE | FopenFlags::FOPEN_NOFLUSH;
            return reply.opened(FileHandle(answers::HANDLE), flags);
        }
        if is_writable(flags) && (is_alias(self.mounted.ino(inode)) || self.is_read_only()) {
            return reply.error(Errno::EROFS);
        }
        self.run(request, NO_DATA, reply, move |call| async move { call.open_checked(call.ino(inode), flags.0).await });
    }

    fn opendir(&self, request: &Request, inode: INodeNo, _: OpenFlags, reply: ReplyOpen) {
        let reply = DirectoryReply { reply, node: inode };
        self.run(request, NO_DATA, reply, move |call| async move { call.open_directory(inode).await });
    }

    /// A process has closed a descriptor, which ends its `fcntl` locks on the file.
    fn flush(&self, request: &Request, inode: INodeNo, _: FileHandle, owner: fuser::LockOwner, reply: ReplyEmpty) {
        let owners = self.mounted.locks.flushed(self.mounted.ino(inode), owner.0);
        if owners.is_empty() {
            // `self.polling` must also hear of a request that needs no task.
            reply.ok();
            return self.polling.count_and_poll(request.pid());
        }
        let released = self.mounted.release(self.mounted.ino(inode), owners);
        self.run(request, NO_DATA, reply, move |call| async move { call.await_release(released).await });
    }

    /// The last descriptor of a handle was closed.
    fn release(
        &self,
        _: &Request,
        inode: INodeNo,
        handle: FileHandle,
        flags: OpenFlags,
        _: Option<fuser::LockOwner>,
        _: bool,
        reply: ReplyEmpty,
    ) {
        if handle.0 == answers::HANDLE {
            return reply.ok();
        }
        let ino = self.mounted.ino(inode);

        // Watchers get an event when a changed file is closed. If the file's changes are in the queue of write-behind,
        // the report must follow them there.
        if is_writable(flags) {
            let was_written = self.mounted.files.handles().take_written(ino);
            if was_written {
                let is_queued = self.mounted.proxy.queue_close(ino);
                if !is_queued {
                    self.mounted.files.closes().add(ino);
                }
            }
        }

        let owners = self.mounted.locks.released(ino, handle.0);
        if !owners.is_empty() {
            self.mounted.release(ino, owners);
        }

        self.mounted.remove_open_file(ino, handle.0);
        self.mounted.files.handles().end_run(ino, flags.0);
        self.mounted.files.handles().close(ino);
        if !self.mounted.files.handles().is_open(ino) {
            self.mounted.files.drafts().note_close(ino, &self.mounted.proxy, &self.mounted.runtime);
        }

        reply.ok();
        // The kernel sends `release` by itself, so the request belongs to no thread.
        self.polling.count_and_poll(UNKNOWN_THREAD);
    }

    fn releasedir(&self, _: &Request, inode: INodeNo, handle: FileHandle, _: OpenFlags, reply: ReplyEmpty) {
        // Another directory may have become the mount's root since the open.
        let ino = self.mounted.root.closed(handle.0).unwrap_or(self.mounted.ino(inode));
        self.mounted.files.handles().close_directory(ino, handle.0);
        reply.ok();
    }

    fn readdir(&self, request: &Request, inode: INodeNo, handle: FileHandle, offset: u64, reply: ReplyDirectory) {
        self.list(request, inode, handle.0, offset, reply);
    }

    fn fsync(&self, request: &Request, inode: INodeNo, handle: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(request, inode, Some(handle.0), reply);
    }

    fn fsyncdir(&self, request: &Request, inode: INodeNo, _: FileHandle, _: bool, reply: ReplyEmpty) {
        self.sync(request, inode, None, reply);
    }

    // --- contents

    fn read(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        size: u32,
        _: OpenFlags,
        lock_owner: Option<fuser::LockOwner>,
        reply: ReplyData,
    ) {
        // Only a page read has no lock owner (fs/fuse/file.c, `fuse_send_read`).
        let is_page_read = lock_owner.is_none();
        let turn = self.turn_to_read(size);
        self.run(request, NO_DATA, reply, move |call| {
            let from = Position { ino: call.ino(inode), offset };
            // The kernel locks a page until the reply to its read, so a notification that drops pages first waits for
            // the recorded page reads. Record this one now, because its task may have to wait.
            let mut page_read = None;
            if is_page_read {
                call.inodes().with(from.ino, |inode| inode.note_page_read(call.caller()));
                page_read = Some(call.mounted.files.overlay().page_read_arrived(from.ino, offset));
            }
            async move {
                let _turn = turn.await?;
                call.read(from, handle.0, size, page_read).await
            }
        });
    }

    fn write(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        data: &[u8],
        write_flags: WriteFlags,
        flags: OpenFlags,
        _: Option<fuser::LockOwner>,
        reply: ReplyWrite,
    ) {
        let is_write_back = write_flags.contains(WriteFlags::FUSE_WRITE_CACHE);
        let target = WriteAt::of(offset, flags.0, is_write_back);
        let keeps_setuid = !write_flags.contains(WriteFlags::FUSE_WRITE_KILL_SUIDGID);
        let work = |call: Call| {
            let ino = call.ino(inode);
            // Writes and write-backs that overlap must reach the cluster in the order of their arrival, so register the
            // write before its task begins.
            let pending = target.register(call.mounted.files.overlay(), ino, data.len());
            let call = call.into_writer(keeps_setuid);
            let data = Bytes::copy_from_slice(data);
            async move {
                let written = call.write(Position { ino, offset }, handle.0, target, data, pending).await?;
                // For `O_DSYNC`, the kernel sends no `fsync` after a direct write, so sync here. `O_SYNC` includes that
                // flag.
                if flags.0 & libc::O_DSYNC != 0 {
                    call.sync(ino, Some(handle.0)).await?;
                }
                Ok(written)
            }
        };
        if is_write_back {
            self.run_write_back(request, reply, work)
        } else {
            let writer = Writer { tid: request.pid(), handle: handle.0 };
            self.run(request, data.len(), WriteReply { reply, writer }, work)
        }
    }

    fn fallocate(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        offset: u64,
        length: u64,
        mode: FallocateFlags,
        reply: ReplyEmpty,
    ) {
        let ino = self.mounted.ino(inode);
        self.run(request, NO_DATA, reply, move |call| async move {
            // Unlike a write, this request does not say whether the caller may keep setuid bits, so the mount checks.
            call.into_checked_writer().allocate(ino, handle.0, mode.bits(), offset, length).await
        });
    }

    fn lseek(&self, request: &Request, inode: INodeNo, _: FileHandle, offset: u64, whence: Whence, reply: ReplyLseek) {
        self.run(request, NO_DATA, reply, move |call| async move { call.seek(call.ino(inode), offset, whence).await });
    }

    fn copy_file_range(
        &self,
        request: &Request,
        from: INodeNo,
        _: FileHandle,
        from_offset: u64,
        to: INodeNo,
        to_handle: FileHandle,
        to_offset: u64,
        length: u64,
        _: CopyFileRangeFlags,
        reply: ReplyCopyFileRange,
    ) {
        let from = Position { ino: self.mounted.ino(from), offset: from_offset };
        let to = Position { ino: self.mounted.ino(to), offset: to_offset };
        self.run(request, NO_DATA, reply, move |call| async move {
            call.into_checked_writer().copy(from, to, to_handle.0, length).await
        });
    }

    fn statfs(&self, request: &Request, inode: INodeNo, reply: ReplyStatfs) {
        self.run(request, NO_DATA, reply, move |call| async move { call.statfs(call.ino(inode)).await });
    }

    // --- attributes

    fn getattr(&self, request: &Request, inode: INodeNo, handle: Option<FileHandle>, reply: ReplyAttr) {
        if self.is_replay(request) {
            return self.run_replayed(request, reply, |replayed| replayed.get_attributes(inode));
        }
        // The reply to the refresher must not need a task: the requests of programs wait for the refresher, and may
        // have used up the limit of requests in flight.
        if self.mounted.kernel.refresher().is_some_and(|refresher| refresher.tid == request.pid()) {
            let ino = self.mounted.ino(inode);
            let stored = self.mounted.kernel.inodes().with(ino, |inode| inode.size.refreshing).unwrap_or(None);
            return match stored {
                Some(attributes) => reply.attr(&Duration::ZERO, &translate::file_attr(&attributes)),
                None => reply.error(Errno::EAGAIN),
            };
        }
        let handle = handle.map(|handle| handle.0);
        self.run(request, NO_DATA, reply, move |call| async move { call.stat(inode, handle).await });
    }

    fn statx(&self, request: &Request, inode: INodeNo, _: Option<FileHandle>, _: StatxMask, reply: ReplyStatx) {
        self.run(request, NO_DATA, reply, move |call| async move { call.stat(inode, None).await });
    }

    fn setattr(
        &self,
        request: &Request,
        inode: INodeNo,
        SetAttr { mode, uid, gid, size, atime, mtime, .. }: SetAttr,
        handle: Option<FileHandle>,
        kill_suid_gid: bool,
        reply: ReplyAttr,
    ) {
        let reply = SetattrReply(reply);
        if self.is_replay(request) {
            let ino = self.mounted.ino(inode);
            return self.run_replayed(request, reply, |replayed| replayed.set_attributes(ino));
        }
        let changes = AttributeChanges {
            mode: mode.map(|mode| mode.bits().into()),
            uid,
            gid,
            size,
            atime: atime.map(translate::time_change),
            mtime: mtime.map(translate::time_change),
        };
        let handle = handle.map(|handle| handle.0);
        // The kernel also sets `kill_suid_gid` for every change of the owner or group. There the state machine clears
        // the bits by a rule of its own.
        let sets_owner = uid.is_some() || gid.is_some();
        let keeps_setuid = !kill_suid_gid || sets_owner;
        self.run_change(request, NO_DATA, reply, move |call| async move {
            let ino = call.ino_to_change(inode).await?;
            call.set_attributes(ino, handle, changes, keeps_setuid).await
        });
    }

    fn readlink(&self, request: &Request, inode: INodeNo, reply: ReplyData) {
        self.run(request, NO_DATA, reply, move |call| async move { call.read_link(call.ino(inode)).await });
    }

    fn setxattr(
        &self,
        request: &Request,
        inode: INodeNo,
        name: &OsStr,
        value: &[u8],
        flags: XattrFlags,
        _position: u32,
        _kill_sgid: bool,
        reply: ReplyEmpty,
    ) {
        if !self.supports(name) {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let name = name.to_owned();
        let value = Bytes::copy_from_slice(value);
        self.run_change(request, value.len(), reply, move |call| async move {
            let ino = call.ino_to_change(inode).await?;
            call.set_xattr(ino, &name, value, flags.bits()).await?;
            call.note_xattr_set(ino, &name);
            call.note_if_new_condition(ino, &name);
            Ok(())
        });
    }

    fn getxattr(&self, request: &Request, inode: INodeNo, name: &OsStr, size: u32, reply: ReplyXattr) {
        if name == Origin::ATTRIBUTE {
            let mounted = &self.mounted;
            let origin =
                Origin::new(mounted.proxy.nodes(), &mounted.root.path, mounted.device, mounted.options.may_overlap);
            let value = serde_json::to_vec(&origin).map(Bytes::from).or(Err(Errno::EIO));
            return XattrReply { reply, size }.respond(value, &self.mounted);
        }
        if !self.supports(name) {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let name = name.to_owned();
        let reply = XattrReply { reply, size };
        if self.is_replay(request) {
            let ino = self.mounted.ino(inode);
            return self.run_replayed(request, reply, move |replayed| async move { replayed.xattr(ino, &name).await });
        }
        // The kernel reads the capabilities only before an ordinary `chown` or `truncate`, so this read ends the
        // exception for overlayfs (see `operations::privileges`). End it outside the task: if the task failed to start,
        // the kernel would still make the change.
        if name.as_bytes() == CAPABILITIES {
            self.mounted.files.handles().replace_privilege_setter(self.mounted.ino(inode), None);
        }
        self.run(request, size as usize, reply, move |call| async move { call.get_xattr(inode, &name).await });
    }

    fn listxattr(&self, request: &Request, inode: INodeNo, size: u32, reply: ReplyXattr) {
        let reply = XattrReply { reply, size };
        self.run(request, size as usize, reply, move |call| async move { call.list_xattrs(inode).await });
    }

    fn removexattr(&self, request: &Request, inode: INodeNo, name: &OsStr, reply: ReplyEmpty) {
        if !self.supports(name) {
            return reply.error(Errno::EOPNOTSUPP);
        }
        let name = name.to_owned();
        self.run_change(request, NO_DATA, reply, move |call| async move {
            let ino = call.ino_to_change(inode).await?;
            call.remove_xattr(ino, &name).await
        });
    }

    // --- locks

    fn getlk(
        &self,
        request: &Request,
        inode: INodeNo,
        _: FileHandle,
        owner: fuser::LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        reply: ReplyLock,
    ) {
        // Only fcntl has this request.
        let owner = LockOwner::Posix(owner.0);
        let range = translate::lock_range(start, end);
        self.run(request, NO_DATA, reply, move |call| async move {
            call.test_lock(call.ino(inode), owner, range, translate::lock_mode(kind)).await
        });
    }

    fn setlk(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: fuser::LockOwner,
        start: u64,
        end: u64,
        kind: LockType,
        pid: u32,
        sleep: bool,
        reply: ReplyEmpty,
    ) {
        let owner = LockOwner::Posix(owner.0);
        let range = translate::lock_range(start, end);
        self.set_lock(request, LockArguments { inode, handle, owner, pid, range, kind, sleep }, reply);
    }

    fn flock(
        &self,
        request: &Request,
        inode: INodeNo,
        handle: FileHandle,
        owner: fuser::LockOwner,
        kind: LockType,
        pid: u32,
        sleep: bool,
        reply: ReplyEmpty,
    ) {
        let owner = LockOwner::Flock(owner.0);
        let range = LockRange { start: 0, end: u64::MAX };
        self.set_lock(request, LockArguments { inode, handle, owner, pid, range, kind, sleep }, reply);
    }

    /// A signal ends only a wait for a lock, because programs do not expect `EINTR` from other calls on files. If the
    /// wait's handler is still running, and so may not have registered the wait yet, fuser calls this again.
    fn interrupt(&self, _: &Request, id: RequestId) -> Result<(), Errno> {
        if let Some(signal) = self.lock_waits.lock().get(&id) {
            let _ = signal.set(());
        }
        Ok(())
    }

    // --- not supported, or done by the kernel

    /// The kernel checks access itself (`default_permissions`).
    fn access(&self, _: &Request, _: INodeNo, _: AccessFlags, reply: ReplyEmpty) {
        reply.error(Errno::ENOSYS);
    }

    fn bmap(&self, _: &Request, _: INodeNo, _: u32, _: u64, reply: ReplyBmap) {
        reply.error(Errno::ENOSYS);
    }

    fn ioctl(
        &self,
        _: &Request,
        _: INodeNo,
        _: FileHandle,
        _: IoctlFlags,
        _: u32,
        _: &[u8],
        _: u32,
        reply: ReplyIoctl,
    ) {
        reply.error(Errno::ENOTTY);
    }

    /// With this error, the kernel reports the file as always ready.
    fn poll(&self, _: &Request, _: INodeNo, _: FileHandle, _: PollEvents, _: Option<PollNotifier>, reply: ReplyPoll) {
        reply.error(Errno::ENOSYS);
    }
}

fn is_writable(flags: OpenFlags) -> bool {
    flags.0 & libc::O_ACCMODE != libc::O_RDONLY
}
