//! Reads and changes the attributes of an inode, as for `stat` and `chmod`.
//!
//! The kernel keeps its own copy of an inode's attributes. It asks for the attributes before it seeks to the end of a
//! file, reads cached pages, or searches a directory. The reply normally updates the copy, and the kernel then goes on
//! with the copy and with its cached pages and names.
//!
//! But the kernel *discards* the reply if anything else, such as a write, has updated the copy since the request began.
//! So a correct reply is not enough: the mount also corrects the kernel's caches before it replies
//! ([`coherence`](crate::operations::coherence)).

use super::handle::reads_pages;
use crate::kernel_cache::inode::{Caller, Purpose};
use crate::kernel_cache::times::PROCESS_TIME;
use crate::operations::call::{Call, typed};
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{AttributeChanges, Attributes, Command, FileKind, Ino, TimeChange};

/// The reply to a request for attributes, or to a change of them.
pub struct Reported {
    pub attributes: Attributes,
    pub caller: Caller,
}

impl Call {
    /// The attributes of an inode, for a reply. `handle`: the kernel is about to use the size or the pages of this open
    /// file.
    pub async fn get_attributes(&self, ino: Ino, handle: Option<u64>) -> Result<Reported, Errno> {
        let purpose = match handle {
            None => Purpose::Unknown,
            Some(handle) if reads_pages(handle) => {
                self.check_may_read(ino, handle).await?;
                Purpose::ReadPages
            }
            // Reads through this handle bypass the page cache, so the kernel needs the size for `lseek(SEEK_END)`.
            Some(_) => Purpose::SeekEnd,
        };
        let found = self.attributes(ino).await?;

        if found.kind == FileKind::Directory {
            self.mounted.kernel.rename_sources().note_search(self.tid);
        }
        if handle.is_some() {
            self.lower_size_if_shrunk(ino, &found).await?;
        }
        // After a reply about a directory, the kernel may end the directory's watches, or use the names that it has
        // cached there. Both waits return at once for other kinds of inodes.
        self.wait_for_events_of_removed_directory(ino, &found).await;
        self.wait_until_names_are_current(&found).await;

        let attributes = self.prepare_reply(found, purpose).await;
        self.require_lookup_check_if_permissions_changed(&attributes);
        Ok(Reported { attributes, caller: self.caller() })
    }

    /// For a seek or a read, the kernel uses the size that it has stored, and it may discard the reply instead of
    /// storing the new size. So if the file has shrunk, lower the stored size before the reply.
    async fn lower_size_if_shrunk(&self, ino: Ino, found: &Attributes) -> Result<(), Errno> {
        let kernel_size_may_be_larger = self.inodes().note_attributes_then(found, |inode| inode.may_seem_longer());
        if kernel_size_may_be_larger {
            // Boxed: most requests do not need this future.
            Box::pin(self.lower_size(ino)).await?;
        }
        Ok(())
    }

    /// With the mount option `notify`, the mount replays the changes of other mounts to raise inotify events. The
    /// kernel ends the watches of a directory as soon as a reply shows that it has no links. So if another mount has
    /// removed this directory, first wait until the events for the removal of its entries are raised.
    async fn wait_for_events_of_removed_directory(&self, ino: Ino, found: &Attributes) {
        let is_removed_directory = found.kind == FileKind::Directory && found.nlink == 0;
        if is_removed_directory && !self.handles().is_removed_here(ino) {
            Box::pin(self.mounted.replay.replayed(found.change)).await;
        }
    }

    /// Submit the changes, and prepare the kernel for the reply. [`Call::set_attributes`] calls this after it has
    /// checked the caller's rights, and has dealt with the set-ID bits.
    pub async fn change_attributes(
        &self,
        ino: Ino,
        handle: Option<u64>,
        changes: AttributeChanges,
    ) -> Result<Attributes, Errno> {
        let size = changes.size;
        if size == Some(0) {
            self.check_not_emptying_source(ino)?;
        }
        if let (Some(handle), Some(size)) = (handle, size)
            && self.may_undo_write(ino, handle, size).await
        {
            return self.skip_truncation(ino, size).await;
        }
        // If the caller sets the modification time, write dirty pages back first, or their write-back would set it
        // again. This is skipped for a truncation, during which the kernel writes no pages back.
        if size.is_none() && matches!(changes.mtime, Some(TimeChange::To(_))) {
            self.write_back_pages(ino).await;
        }
        let command = Command::SetAttributes { ino, changes };
        let changed = match handle {
            Some(handle) => self.submit_through_handle(ino, handle, command, Bytes::new()).await?,
            None => self.submit(command).await?,
        };
        let attributes: Attributes = typed(changed)?;
        match size {
            None => {
                self.inodes().with(ino, |inode| inode.note_own_setattr(&attributes, &changes));
                // The kernel never discards the reply to a change of attributes. The reply takes effect only when the
                // calling thread runs again, so its size could replace a newer one. Two measures prevent that:
                //
                // * This reply has the newest attributes that the mount has seen.
                // * Later replies with a larger size wait for `PROCESS_TIME`, within which the thread should have run.
                let newest = self.before_unconditional_reply(attributes, PROCESS_TIME).await;
                Ok(newest)
            }
            Some(size) => {
                // The overlay remembers recent writes, and copies their bytes into older pages that the kernel writes
                // back. It must forget the writes beyond the new end, or truncated bytes could return.
                self.mounted.files.overlay().cleared(ino, size..u64::MAX, attributes.version);
                self.prepare_truncation_reply(&attributes).await;
                Ok(attributes)
            }
        }
    }
}
