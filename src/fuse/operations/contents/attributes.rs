//! Reads and changes the attributes of an inode, as for `stat` and `chmod`.

use super::handle::reads_pages;
use crate::kernel_cache::inode::{Caller, Purpose};
use crate::kernel_cache::times::PROCESS_TIME;
use crate::operations::call::{Call, typed};
use bytes::Bytes;
use fuser::Errno;
use keelfs_fs::{AttributeChanges, Attributes, Command, FileKind, Ino, TimeChange};

pub struct Reported {
    pub attributes: Attributes,
    pub caller: Caller,
}

impl Call {
    /// `handle`: the kernel is about to use the size or the pages of this open file.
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
        // After a reply about a directory, the kernel may end its watches, or use the names that it has cached there.
        self.wait_for_events_of_removed_directory(ino, &found).await;
        self.wait_until_names_are_current(&found).await;

        let attributes = self.prepare_reply(found, purpose).await;
        self.require_lookup_check_if_permissions_changed(&attributes);
        Ok(Reported { attributes, caller: self.caller() })
    }

    async fn lower_size_if_shrunk(&self, ino: Ino, found: &Attributes) -> Result<(), Errno> {
        let kernel_size_may_be_larger = self.inodes().note_attributes_then(found, |inode| inode.may_seem_longer());
        if kernel_size_may_be_larger {
            // Boxed: most requests do not need this future.
            Box::pin(self.lower_size(ino)).await?;
        }
        Ok(())
    }

    /// The kernel ends the watches of a directory as soon as a reply shows that it has no links, so the replay must
    /// first raise the events for its entries.
    async fn wait_for_events_of_removed_directory(&self, ino: Ino, found: &Attributes) {
        let is_removed_directory = found.kind == FileKind::Directory && found.nlink == 0;
        if is_removed_directory && !self.handles().is_removed_here(ino) {
            Box::pin(self.mounted.replay.replayed(found.change)).await;
        }
    }

    /// [`Call::set_attributes`] has already checked the caller's rights, and dealt with the set-ID bits.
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
        // A later write-back would set the modification time again. During a truncation, the kernel writes no pages
        // back.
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
                let newest = self.before_unconditional_reply(attributes, PROCESS_TIME).await;
                Ok(newest)
            }
            Some(size) => {
                self.mounted.files.overlay().cleared(ino, size..u64::MAX, attributes.version);
                self.prepare_truncation_reply(&attributes).await;
                Ok(attributes)
            }
        }
    }
}
