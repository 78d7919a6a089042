//! Writes to a file, and `fsync`. The kernel sends three kinds of writes:
//!
//! * A *direct* write bypasses the page cache. This is the usual `write(2)`.
//! * A write *through pages* is a `write(2)` whose data the kernel has also copied into its page cache.
//! * A [write-back](super::write_back) contains pages that programs have changed through a mapping.

use super::handle::{reads_pages, syncs};
use super::position::{Position, WriteAt};
use crate::abi::errno::{CallKind, NOT_APPLIED, of_failure};
use crate::files::overlay::PendingWrite;
use crate::operations::call::{Call, Through, typed};
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{Attributes, Command, Ino, Reply};

impl Call {
    /// `target` says where the data goes, and `assumed` where the kernel thinks that it goes. These differ for an
    /// append to a file that another mount has extended. `pending` comes from [`WriteAt::register`].
    pub async fn write(
        &self,
        assumed: Position,
        handle: u64,
        target: WriteAt,
        data: Bytes,
        pending: PendingWrite,
    ) -> Result<u32, Errno> {
        let ino = assumed.ino;
        let length = u32::try_from(data.len()).map_err(|_| Errno::EINVAL)?;
        let turn = tokio::time::timeout_at(self.deadline.into(), pending.wait_in_queue()).await;
        turn.map_err(|_| NOT_APPLIED)?;

        let command = match target {
            WriteAt::At(offset) => Command::Write { ino, offset, length },
            WriteAt::End => Command::Append { ino, length },
            WriteAt::Pages(offset) => {
                self.write_back(Position { ino, offset }, data, &pending).await?;
                return Ok(length);
            }
        };
        if reads_pages(handle) {
            Box::pin(self.write_through_pages(assumed, handle, command, data)).await?;
        } else {
            self.write_direct(assumed, handle, command, data, pending).await?;
        }
        Ok(length)
    }

    async fn write_direct(
        &self,
        assumed: Position,
        handle: u64,
        command: Command,
        data: Bytes,
        pending: PendingWrite,
    ) -> Result<(), Errno> {
        let ino = assumed.ino;
        let length = data.len() as u64;
        let is_append = matches!(command, Command::Append { .. });
        let written: Attributes = typed(self.submit_through_handle(ino, handle, command, data.clone()).await?)?;

        let real_offset = if is_append { written.size.saturating_sub(length) } else { assumed.offset };
        pending.completed(real_offset, written.version, written.size, data);
        // The kernel raises its size of the file to the end that it has assumed.
        let assumed_end = assumed.offset.saturating_add(length);
        self.prepare_change_reply(ino, Some(&written), assumed_end).await;
        Ok(())
    }

    /// The kernel has already copied this write into its pages (fs/fuse/file.c, `fuse_fill_write_pages`). The overlay
    /// must not remember it: copying it into a write-back would undo later stores to the page.
    async fn write_through_pages(&self, at: Position, handle: u64, command: Command, data: Bytes) -> Result<(), Errno> {
        let Position { ino, offset } = at;
        let overlay = self.mounted.files.overlay();
        let end = offset.saturating_add(data.len() as u64);
        // The kernel may keep a page locked until the reply to this write, as it does for a page read. So register the
        // write as one.
        let _locked_page = overlay.page_read_arrived(ino, offset);
        // The pages have the data already, although the write may fail. So they match no version of the file.
        self.inodes().with(ino, |inode| inode.mark_pages_outdated());
        // The file has pages now, and may be mapped.
        self.record_caller_and_openers_as_mappers(ino, handle).await;
        let written: Attributes = typed(self.submit_through_handle(ino, handle, command, data).await?)?;
        // Older writes to this range must not be copied over the new data either.
        overlay.cleared(ino, offset..end, written.version);
        self.prepare_paged_write_reply(&written, end).await;
        Ok(())
    }

    pub(super) async fn submit_through_handle(
        &self,
        ino: Ino,
        handle: u64,
        command: Command,
        body: Bytes,
    ) -> Result<Reply, Errno> {
        let changed = self.submit_unless_fenced(Through::Handle { ino, handle }, command, body).await;
        let changed = changed.map_err(|failure| of_failure(&failure, CallKind::Change));
        if let Err(errno) = changed {
            self.record_loss_if_deleted(ino, handle, errno);
        }
        changed
    }

    /// Wait until the queued changes are durable. Fails if the caller may be syncing queued changes that were lost.
    /// Without a handle, the caller syncs a directory.
    pub async fn sync(&self, ino: Ino, handle: Option<u64>) -> Result<(), Errno> {
        // Without write-behind, each change was durable when its call returned.
        let Some(losses) = self.mounted.fencing.losses() else { return Ok(()) };
        self.proxy().sync(self.deadline).await.map_err(|failure| of_failure(&failure, CallKind::Change))?;
        // Queued changes may have been lost instead of sent.
        if let Some(handle) = handle {
            self.check_kernel_worker(ino, handle).await?;
        }
        let is_directory = handle.is_none();
        let has_lost_changes = losses.fails_sync(self.tid, ino, is_directory).await;
        if has_lost_changes { Err(Errno::EIO) } else { Ok(()) }
    }

    pub(super) async fn sync_if_synchronous(&self, ino: Ino, handle: u64) -> Result<(), Errno> {
        if syncs(handle) { self.sync(ino, Some(handle)).await } else { Ok(()) }
    }
}
