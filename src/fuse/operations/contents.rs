//! File contents on a mount: read, write, allocate, seek, copy.
//!
//! A read becomes a query, and a change becomes a command. For example, `pwrite(fd, "hello", 5, 100)` becomes
//! `Write { ino, offset: 100, length: 5 }`, with `hello` as its body.
//!
//! Invariants:
//!
//! * Without write-behind, a write returns only after the cluster has committed and applied its command.
//! * A write with `O_APPEND` becomes an `Append` command, whose offset is determined when it is applied. The offset
//!   that the kernel sends is only the size that this mount last saw, and another mount may have appended since.
//! * Pages of a shared mapping are never appended, whatever handle the kernel writes them back with.
//!
//! A *handle* is the number that the mount gives the kernel for an open file. Its high bits say how the file was
//! opened.
//!
//! Most reads and writes bypass the kernel's page cache, but mappings use it. The kernel fills those *pages* with read
//! requests, and later *writes back* the pages that programs have changed. A page that is written back may be older
//! than a `write(2)` to the same range. So the [*overlay*](crate::files::overlay) puts writes and write-backs into one
//! queue, remembers recent writes, and lays them over such a page.

use super::call::{Call, typed};
use super::fencing::{OpenHandle, PagesError};
use crate::abi::errno::{CallKind, NOT_APPLIED, of_failure};
use crate::abi::translate;
use crate::fencing::open_files::Mapper;
use crate::files::overlay::{Overlay, PageRead, PendingWrite};
use crate::kernel_cache::inode::{Caller, Purpose};
use crate::kernel_cache::times::PROCESS_TIME;
use bytes::Bytes;
use fuser::Errno;
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_fs::{
    AllocateMode, Answer, AttributeChanges, Attributes, Command, FileKind, HOLE_BLOCK_BYTES, Ino, Query, Refusal,
    Reply, Space, TimeChange,
};
use keelfs_proxy::ask::{self, Ask, Copied, Within};
use keelfs_proxy::{Capacity, Failure, Freshness};
use std::sync::Arc;
use std::time::{Duration, Instant};

/// This bit of a handle means that the kernel reads through its page cache. If the handle can write, its writes go
/// through that cache too.
pub const READS_PAGES: u64 = 1 << 63;
/// This bit of a handle means that it was opened with `O_SYNC` or `O_DSYNC`. The kernel sends those flags with each
/// write, but not with an allocation or a copy, which must sync too.
pub const SYNCS: u64 = 1 << 61;
/// The most bytes that the reply to `copy_file_range` can report: its count has 32 bits. Rounded down to whole pages.
const COPY_BYTES_MAX: u64 = !4095u32 as u64;
/// Allocations of at least this size are checked against the free space.
const CHECKED_ALLOCATION_BYTES: u64 = 64 << 20;
/// How long `statfs(2)` waits for a majority. This is longer than a read takes. It is short because `df` is often used
/// to examine a cluster that has failed.
const STATFS_TIME: Duration = Duration::from_secs(2);
/// How often pages are read at most, if the file grows each time before the reply is sent.
const PAGE_READ_TRIES: u32 = 3;
/// How long one try to write pages back may take. Each try is a new call of the proxy, because one long call could not
/// learn its outcome: after a single unanswered attempt, a call's outcome stays unknown even if a node later says that
/// it does not know the command.
const WRITE_BACK_TRY_TIME: Duration = Duration::from_secs(10);
/// The pause before pages are sent again after a failure.
const WRITE_BACK_PAUSE: Duration = Duration::from_secs(1);

/// The reply to a request for attributes, or to a change of them.
pub struct Reported {
    pub attributes: Attributes,
    pub caller: Caller,
}

/// Where a write goes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum WriteAt {
    At(u64),
    End,
    /// Pages of a mapping that the kernel writes back.
    Pages(u64),
}

impl WriteAt {
    /// Where a write request of the kernel goes. `is_write_back`: it contains pages of a mapping.
    pub fn of(offset: u64, open_flags: i32, is_write_back: bool) -> WriteAt {
        if is_write_back {
            WriteAt::Pages(offset)
        } else if open_flags & libc::O_APPEND != 0 {
            WriteAt::End
        } else {
            WriteAt::At(offset)
        }
    }

    /// Put the write into the overlay's queue. Must be called in the order in which the requests have arrived.
    pub fn register(self, overlay: &Arc<Overlay>, ino: Ino, length: usize) -> PendingWrite {
        let range = |offset: u64| offset..offset.saturating_add(length as u64);
        match self {
            WriteAt::At(offset) => overlay.write_arrived(ino, Some(range(offset))),
            WriteAt::End => overlay.write_arrived(ino, None),
            WriteAt::Pages(offset) => overlay.write_back_arrived(ino, range(offset)),
        }
    }
}

/// A position in a file.
#[derive(Clone, Copy, Debug)]
pub struct Position {
    pub ino: Ino,
    pub offset: u64,
}

impl Call {
    /// Read from a file. `page_read`: set if the bytes go into the kernel's page cache instead of a buffer of the
    /// caller.
    pub async fn read(
        &self,
        from: Position,
        handle: u64,
        length: u32,
        page_read: Option<PageRead>,
    ) -> Result<Bytes, Errno> {
        let Position { ino, offset } = from;
        self.check_may_read(ino, handle).await?;
        // A read of pages may come from a mapping. Record its process, in case that process later loses a lock.
        if page_read.is_some() {
            self.identify_mappers(ino, Some(Mapper { handle, tid: self.tid })).await;
        }

        let failed = |failure| {
            let errno = of_failure(&failure, CallKind::Query);
            self.note_failed_handle(ino, handle, errno);
            errno
        };
        // For a file in `.snapshots`, the kernel has another inode number than the cluster.
        let file = self.cluster_ino(ino);
        let freshness = self.mounted.options.freshness;
        // The usual read needs only the bytes. A read of pages also needs the file's version, to tell later whether the
        // pages are outdated. `read_as` returns that version, and also serves the other levels of consistency.
        if page_read.is_none() && freshness == Freshness::Linearizable {
            return self.proxy().read(file, offset, length, self.deadline).await.map_err(failed);
        }

        // If a read of pages returns fewer bytes than requested, the kernel lowers its size of the file to their end.
        // That size is wrong if the file has grown since the bytes were read. `before_short_read` then returns `false`,
        // and the bytes are read again. The last try is returned in any case.
        let mut tries = 0;
        loop {
            let read = self.proxy().read_as(file, offset, length, freshness, self.deadline).await;
            let (head, bytes) = read.map_err(failed)?;
            let Some(page_read) = &page_read else { return Ok(bytes) };
            tries += 1;
            let is_short = bytes.len() < length as usize;
            let may_reply = if is_short { self.before_short_read(ino, offset, &head).await } else { true };
            if may_reply || tries == PAGE_READ_TRIES {
                page_read.completed(u64::from(length), &bytes, head.version);
                return Ok(bytes);
            }
        }
    }

    /// The attributes of an inode, for a reply. `handle`: the kernel is about to use the size or the pages of this open
    /// file.
    pub async fn get_attributes(&self, ino: Ino, handle: Option<u64>) -> Result<Reported, Errno> {
        let purpose = match handle {
            None => Purpose::Unknown,
            Some(handle) if handle & READS_PAGES == 0 => Purpose::SeekEnd,
            Some(handle) => {
                self.check_may_read(ino, handle).await?;
                Purpose::ReadPages
            }
        };
        let found = self.attributes(ino).await?;

        // For a seek or a read, the kernel uses the size that it has stored, and it may discard this reply instead of
        // storing the new size. So if the file has shrunk, lower the stored size before the reply.
        if handle.is_some() && self.inodes().note_attributes_then(&found, |inode| inode.may_seem_longer()) {
            // Boxed: most requests do not need this future.
            Box::pin(self.lower_size(ino)).await?;
        }
        // With the mount option `notify`, the mount replays the changes of other mounts to raise inotify events. The
        // kernel ends the watches of a directory as soon as a reply shows that it has no links. So if another mount has
        // removed this directory, first wait until the events for the removal of its entries are raised.
        if found.kind == FileKind::Directory && found.nlink == 0 && !self.handles().is_removed_here(ino) {
            Box::pin(self.mounted.replay.replayed(found.change)).await;
        }

        // The kernel may be resolving a path through this directory, and would go on with a name that it has cached. So
        // delay the reply until no cached name in the directory is outdated.
        self.before_search(&found).await;
        let attributes = self.prepare_reply(found, purpose).await;
        // If the directory has new permissions, the kernel may discard this reply, and permit the caller's lookup by
        // the old ones. Record that the mount must check that lookup itself.
        self.note_recheck(&attributes);
        Ok(Reported { attributes, caller: self.caller() })
    }

    /// Write data, and return its length. `target` says where the data goes. `at` is where the kernel assumes that it
    /// goes, which may be wrong for an append. `pending`: the result of [`WriteAt::register`].
    pub async fn write(
        &self,
        at: Position,
        handle: u64,
        target: WriteAt,
        data: Bytes,
        pending: PendingWrite,
    ) -> Result<u32, Errno> {
        let ino = at.ino;
        let length = u32::try_from(data.len()).map_err(|_| Errno::EINVAL)?;
        // A write and a write-back of the same range must not be in flight together.
        let turn = tokio::time::timeout_at(self.deadline.into(), pending.wait_in_queue()).await;
        turn.map_err(|_| NOT_APPLIED)?;

        let command = match target {
            WriteAt::At(offset) => Command::Write { ino, offset, length },
            WriteAt::End => Command::Append { ino, length },
            WriteAt::Pages(offset) => {
                // Watchers get an event when a changed file is closed. For other writes, `change` records the change.
                self.handles().note_written(ino);
                let pages = pending.with_newer_writes(offset, data);
                let written = self.await_pages(ino, Box::pin(self.write_back(Position { ino, offset }, pages))).await;
                if let Err(errno) = written {
                    self.note_failed_write_back(ino, errno);
                }
                return written.map(|()| length);
            }
        };
        if handle & READS_PAGES != 0 {
            return Box::pin(self.write_through_pages(at, handle, command, data)).await.map(|()| length);
        }

        let written: Attributes = typed(self.change(ino, Some(handle), command, data.clone()).await?)?;
        // The overlay needs the offset where the data really went. But `after_change` needs the end that the kernel has
        // assumed, because the kernel raises its size of the file to that end.
        let offset = if target == WriteAt::End { written.size.saturating_sub(length.into()) } else { at.offset };
        pending.completed(offset, written.version, written.size, data);
        self.after_change(ino, Some(&written), at.offset.saturating_add(length.into())).await;
        Ok(length)
    }

    /// A write that the kernel has already copied into its pages (fs/fuse/file.c, `fuse_fill_write_pages`). The overlay
    /// must not remember this write: laying it over a write-back would undo the stores that were made to the page
    /// since.
    async fn write_through_pages(&self, at: Position, handle: u64, command: Command, data: Bytes) -> Result<(), Errno> {
        let Position { ino, offset } = at;
        let overlay = self.mounted.files.overlay();
        let end = offset.saturating_add(data.len() as u64);
        // The kernel may keep a page locked until the reply, as it does during a read of pages. A notification that
        // drops the page would block on that lock. The mount waits for reads of pages before it drops pages, so
        // register this write as such a read.
        let _locked_page = overlay.page_read_arrived(ino, offset);
        // The pages have the data already, although the write may fail. So they match no version of the file.
        self.inodes().with(ino, |inode| inode.mark_pages_outdated());
        self.identify_mappers(ino, Some(Mapper { handle, tid: self.tid })).await;
        let written: Attributes = typed(self.change(ino, Some(handle), command, data).await?)?;
        // Older writes to this range must not be laid over the new data either.
        overlay.cleared(ino, offset..end, written.version);
        self.after_write_through_pages(&written, end).await;
        Ok(())
    }

    /// Write back pages of a mapping. Retries until the deadline, unless the pages are [fenced](super::fencing) because
    /// their program has lost a lock. The kernel sends pages with any handle of the file, so the handle does not
    /// matter.
    async fn write_back(&self, at: Position, pages: Bytes) -> Result<(), Errno> {
        self.identify_mappers(at.ino, None).await;
        // Permits limit the bytes of all write-backs in flight. This one is acquired only now, after the wait in the
        // overlay's queue. Otherwise pages that wait in that queue could hold the permits that earlier pages need.
        let permit = self.mounted.files.admit_write_back(pages.len() as u32).await;
        let _permit = permit.map_err(|_| Errno::EIO)?;
        loop {
            match self.overwrite(at, &pages).await {
                Ok(()) => return Ok(()),
                // The session has ended since the pages were checked for lost locks. The next try checks them again.
                Err(PagesError::CheckOutdated) if self.is_past_deadline() => return Err(NOT_APPLIED),
                Err(PagesError::CheckOutdated) => {}
                // The pages may have been written, but writing them again is harmless: the mapping still shows these
                // bytes.
                Err(PagesError::Failed(
                    Failure::NoMajority | Failure::Borrowed | Failure::Backlog | Failure::Unknown,
                )) if !self.is_past_deadline() => {}
                Err(PagesError::Failed(failure)) => return Err(of_failure(&failure, CallKind::Change)),
            }
            tokio::time::sleep(WRITE_BACK_PAUSE).await;
        }
    }

    /// One try to write pages back, without extending the file. The kernel cuts pages at the size that it knows, but
    /// another mount may have truncated the file since.
    async fn overwrite(&self, at: Position, pages: &Bytes) -> Result<(), PagesError> {
        let Position { ino, offset } = at;
        let deadline = Instant::now() + WRITE_BACK_TRY_TIME;
        let submit = |command, body| Box::pin(self.submit_pages(ino, command, body, deadline));
        match submit(Command::Overwrite { ino, offset, length: pages.len() as u32 }, pages.clone()).await {
            // Nodes of earlier releases lack `Overwrite`.
            Err(PagesError::Failed(Failure::Refused(Refusal::Unsupported))) => {}
            written => return written.map(drop),
        }

        // Instead, ask for the size, and write only the bytes within it. A truncation can still come in between.
        let Attributes { size, .. } = ask::typed(self.proxy().query(Query::Attributes { ino }, deadline).await?)?;
        let bytes_within = size.saturating_sub(offset).min(pages.len() as u64);
        let within = pages.slice(..bytes_within as usize);
        submit(Command::Write { ino, offset, length: within.len() as u32 }, within).await.map(drop)
    }

    /// Record and log a failed write-back. The program that stored in these pages may have closed the file, and then
    /// never learns of the error.
    fn note_failed_write_back(&self, ino: Ino, errno: Errno) {
        self.inodes().with(ino, |inode| inode.mark_pages_outdated());
        self.mounted.fencing.open_files().note_failed_write_back(ino);
        let why = std::io::Error::from_raw_os_error(errno.code()).to_string();
        let number = ino.0;
        let message = format!(
            "stores through a mapping of inode {number} are lost: {why}; `find -inum {number}` finds the file, and msync reports \
             such errors to the program"
        );
        self.mounted.warnings.warn(&why, message);
    }

    /// `fsync(2)`: wait until the changes that write-behind has queued are durable. Fails if the caller may be syncing
    /// queued changes that were lost. Without a handle, the caller syncs a directory.
    pub async fn sync(&self, ino: Ino, handle: Option<u64>) -> Result<(), Errno> {
        // If no mount at this path has used write-behind, each change was durable when its call returned.
        let Some(losses) = self.mounted.fencing.losses() else { return Ok(()) };
        self.proxy().sync(self.deadline).await.map_err(|failure| of_failure(&failure, CallKind::Change))?;
        if let Some(handle) = handle {
            self.check_kernel_worker(ino, handle).await?;
        }
        let is_directory = handle.is_none();
        let has_lost_changes = losses.fails_sync(self.tid, ino, is_directory).await;
        if has_lost_changes { Err(Errno::EIO) } else { Ok(()) }
    }

    /// Sync if the handle was opened with `O_SYNC` or `O_DSYNC`.
    async fn sync_for(&self, ino: Ino, handle: u64) -> Result<(), Errno> {
        if handle & SYNCS == 0 { Ok(()) } else { self.sync(ino, Some(handle)).await }
    }

    /// The part of [`Call::set_attributes`] that submits the changes, and prepares the kernel for the reply.
    pub(super) async fn change_attributes(
        &self,
        ino: Ino,
        handle: Option<u64>,
        changes: AttributeChanges,
    ) -> Result<Attributes, Errno> {
        let size = changes.size;
        // If the caller sets the modification time, write dirty pages back first, or their write-back would set it
        // again. This is skipped for a truncation, during which the kernel writes no pages back.
        if size.is_none() && matches!(changes.mtime, Some(TimeChange::To(_))) {
            self.write_back_pages(ino).await;
        }
        let changed = self.change(ino, handle, Command::SetAttributes { ino, changes }, Bytes::new()).await?;
        let attributes: Attributes = typed(changed)?;
        match size {
            None => {
                self.inodes().with(ino, |inode| inode.note_own_setattr(&attributes, &changes));
                Ok(self.before_unconditional_reply(attributes, PROCESS_TIME).await)
            }
            Some(size) => {
                // The overlay must forget the writes beyond the new end.
                self.mounted.files.overlay().cleared(ino, size..u64::MAX, attributes.version);
                self.after_truncation(&attributes).await;
                Ok(attributes)
            }
        }
    }

    /// Submit a change of this file. If it came through a handle, it also fails if the locks that were taken through
    /// that handle have been lost.
    async fn change(&self, ino: Ino, handle: Option<u64>, command: Command, body: Bytes) -> Result<Reply, Errno> {
        let Some(handle) = handle else { return self.submit_with(command, body).await };
        let changed = self.submit_unless_fenced(Some(OpenHandle { ino, handle }), command, body).await;
        let changed = changed.map_err(|failure| of_failure(&failure, CallKind::Change));
        if let Err(errno) = changed {
            self.note_failed_handle(ino, handle, errno);
        }
        changed
    }

    /// `fallocate(2)`.
    pub async fn allocate(&self, ino: Ino, handle: u64, mode: i32, offset: u64, length: u64) -> Result<(), Errno> {
        // The size that the file has at least afterwards. With `FALLOC_FL_KEEP_SIZE`, the call guarantees none.
        let min_size = if mode & libc::FALLOC_FL_KEEP_SIZE == 0 { offset.saturating_add(length) } else { 0 };
        let may_extend = min_size > 0;
        // During an allocation that extends the file, the kernel discards all other replies about the inode. While the
        // guard `_resize` exists, the mount therefore brings the kernel a larger size by a notification.
        let _resize = if may_extend { Some(self.begin_resize(ino)) } else { None };
        let mode = translate::allocate_mode(mode)?;
        self.check_free_space(ino, mode, length).await?;
        let command = Command::Allocate { ino, mode, offset, length };
        let allocated: Attributes = typed(self.change(ino, Some(handle), command, Bytes::new()).await?)?;
        if matches!(mode, AllocateMode::PunchHole | AllocateMode::ZeroRange { .. }) {
            self.mounted.files.overlay().cleared(ino, offset..offset.saturating_add(length), allocated.version);
            self.inodes().with(ino, |inode| inode.note_hole(self.tid));
        }
        self.after_change(ino, Some(&allocated), min_size).await;
        self.sync_for(ino, handle).await
    }

    /// An allocation reserves nothing. But a large allocation fails at once if it exceeds the free space.
    async fn check_free_space(&self, ino: Ino, mode: AllocateMode, length: u64) -> Result<(), Errno> {
        let needs_space = matches!(mode, AllocateMode::Extend | AllocateMode::KeepSize);
        if !needs_space || length < CHECKED_ALLOCATION_BYTES {
            return Ok(());
        }
        let capacity = self.proxy().capacity(self.deadline).await;
        let free = capacity.map_err(|failure| of_failure(&failure, CallKind::Change))?.free_bytes;
        if free >= length {
            return Ok(());
        }
        // The range may cover bytes that the file already has, and those need no free space. Assume that all bytes of
        // the file lie within the range.
        let allocated = self.attributes(ino).await?.allocated;
        if free.saturating_add(allocated) >= length { Ok(()) } else { Err(Errno::ENOSPC) }
    }

    /// `lseek(2)` with `SEEK_DATA` or `SEEK_HOLE`. Holes are reported in whole blocks.
    pub async fn seek(&self, ino: Ino, offset: i64, whence: i32) -> Result<i64, Errno> {
        let offset = u64::try_from(offset).map_err(|_| Errno::ENXIO)?;
        let Attributes { size, allocated, .. } = self.attributes(ino).await?;
        // If the file has holes and is mapped, a store may have filled a hole without the cluster knowing yet.
        if allocated < size && !self.mounted.fencing.open_files().mappers(ino).is_empty() {
            self.write_back_pages(ino).await;
        }

        let found = match whence {
            _ if offset >= size => None,
            libc::SEEK_DATA => self.next_data_block(ino, offset).await?.map(|block| block.max(offset)),
            libc::SEEK_HOLE => match self.ask(ask::empty_block(ino, offset)).await {
                // Nodes of earlier releases lack this query. So if the offset is in data, report the next hole at the
                // end of the file, which `lseek` allows.
                Err(Errno::EOPNOTSUPP) => {
                    let is_in_data = self.next_data_block(ino, offset).await?.is_some_and(|block| block <= offset);
                    Some(if is_in_data { size } else { offset })
                }
                found => found?,
            },
            _ => return Err(Errno::EINVAL),
        };
        i64::try_from(found.ok_or(Errno::ENXIO)?).map_err(|_| Errno::EOVERFLOW)
    }

    /// The start of the first block with data, from the block that contains `offset` on.
    async fn next_data_block(&self, ino: Ino, offset: u64) -> Result<Option<u64>, Errno> {
        let block_of = |offset| offset - offset % HOLE_BLOCK_BYTES;
        let seeks_hole = false;
        let data = self.ask(ask::seek(ino, block_of(offset), seeks_hole)).await?;
        Ok(data.map(block_of))
    }

    /// `copy_file_range(2)`. Returns the number of copied bytes. If it is less than `length`, the caller continues with
    /// another call.
    pub async fn copy(&self, from: Position, to: Position, to_handle: u64, length: u64) -> Result<u32, Errno> {
        // The source may be in `.snapshots`, where the kernel has other inode numbers than the cluster.
        let from = Position { ino: self.cluster_ino(from.ino), ..from };
        let command = Command::CopyRange {
            from: from.ino,
            from_offset: from.offset,
            to: to.ino,
            to_offset: to.offset,
            length: length.min(COPY_BYTES_MAX),
        };
        // The cluster copies the range itself, unless a write of the same bytes is faster.
        let Copied(bytes) = match self.small_source(from, to, length).await? {
            Some(data) if data.is_empty() => return Ok(0),
            Some(data) => {
                let write = Command::Write { ino: to.ino, offset: to.offset, length: data.len() as u32 };
                self.change(to.ino, Some(to_handle), write, data.clone()).await?;
                Copied(data.len() as u64)
            }
            None => typed(self.change(to.ino, Some(to_handle), command, Bytes::new()).await?)?,
        };
        // The kernel raises its size to the end of the copied bytes, if there are any.
        let min_size = if bytes == 0 { 0 } else { to.offset.saturating_add(bytes) };
        self.after_change(to.ino, None, min_size).await;
        self.sync_for(to.ino, to_handle).await?;
        u32::try_from(bytes).map_err(|_| Errno::EIO)
    }

    /// With write-behind, a copy from a small file without holes into another file is faster as a write, because a
    /// write can be queued. Returns the bytes to write in that case.
    async fn small_source(&self, from: Position, to: Position, length: u64) -> Result<Option<Bytes>, Errno> {
        if !self.mounted.writes_behind() || from.ino == to.ino {
            return Ok(None);
        }
        let Attributes { size, allocated, .. } = self.attributes(from.ino).await?;
        if size > BODY_BYTES_MAX as u64 || allocated != size {
            return Ok(None);
        }
        let length = length.min(BODY_BYTES_MAX as u64) as u32;
        let read = self.proxy().read(from.ino, from.offset, length, self.deadline).await;
        read.map(Some).map_err(|failure| of_failure(&failure, CallKind::Change))
    }

    /// The capacity of the cluster's disks, the usage by all files, and what quotas leave at this inode.
    pub async fn capacity(&self, ino: Ino) -> Result<(Capacity, Space), Errno> {
        let query_error = |failure| of_failure(&failure, CallKind::Query);
        // In `.snapshots`, report the quotas of the directory that contains `.snapshots`.
        let ino = self.handles().alias(ino).map_or(ino, |alias| alias.entered);
        let space = match self.usage(ask::space(ino)).await {
            // Nodes of earlier releases have no quotas.
            Err(Failure::Refused(Refusal::Unsupported)) => {
                self.usage(ask::usage()).await.map(|usage| Space { usage, bytes: None, files: None })
            }
            answered => answered,
        };
        let space = space.map_err(query_error)?;
        let capacity = self.proxy().capacity(self.deadline).await.map_err(query_error)?;
        Ok((capacity, space))
    }

    /// Run a query for `statfs`. Without a majority, the connected node answers from its own state, which may be stale.
    /// So `df` still works on a cluster that has failed.
    async fn usage<T: Within<Answer>>(&self, Ask { query, .. }: Ask<T>) -> Result<T, Failure> {
        let soon = self.deadline.min(Instant::now() + STATFS_TIME);
        ask::typed(match self.proxy().query(query.clone(), soon).await {
            Err(Failure::NoMajority | Failure::Backlog) => self.proxy().peek(query, self.deadline).await?,
            answered => answered?,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn mapped_pages_are_never_appended() {
        assert_eq!(WriteAt::of(9, libc::O_APPEND | libc::O_WRONLY, false), WriteAt::End);
        assert_eq!(WriteAt::of(9, libc::O_APPEND | libc::O_WRONLY, true), WriteAt::Pages(9));
        assert_eq!(WriteAt::of(9, libc::O_WRONLY, false), WriteAt::At(9));
    }
}
