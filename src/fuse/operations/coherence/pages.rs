//! Two operations on the kernel's page cache: a read of pages that reaches the end of the file, and a forced
//! write-back.
//!
//! The kernel keeps a [*copy*](super) of each inode's attributes. If the reply to a read of pages is *short*, with
//! fewer bytes than requested, the kernel lowers the size in that copy to where the reply ends.
//!
//! In a *write-back*, the kernel sends the mount what programs have stored through mappings. The mount forces one by
//! telling the kernel to drop the file's pages.

use super::update::PAGE_READS_TIME;
use crate::kernel_cache::times::PROCESS_TIME;
use crate::operations::call::Call;
use keelfs_fs::Ino;
use keelfs_proxy::Head;
use tokio::time::{sleep, timeout};

/// Whether the size that a file had when its pages were read still holds.
#[derive(Clone, Copy, PartialEq, Eq)]
pub enum SizeAtRead {
    Current,
    /// The file has grown meanwhile, so the pages should be read again.
    Outgrown,
}

impl Call {
    /// Prepare the kernel for the reply to a read of pages that reaches the end of the file. The kernel lowers its size
    /// to where the reply ends. `head`: the version and the size of the file when it was read.
    pub async fn prepare_short_read_reply(&self, ino: Ino, offset: u64, head: &Head) -> SizeAtRead {
        // A read that begins beyond the end gives the kernel a wrong size. Suppose that the kernel has the size 20,000,
        // but the file has shrunk to 100 bytes, and this read begins at 8192. The reply is empty, so the kernel lowers
        // its size to 8192.
        //
        // Other replies may be on their way with the real size. But the kernel discards the attributes in a reply if
        // its copy has been updated since the request began. So let those replies go first, with a wait for each kind:
        //
        // 1. Replies with attributes that are already sent. Their threads process them within `PROCESS_TIME`.
        // 2. *Protected* replies, which bring a value that the mount cannot give the kernel otherwise, such as a mode.
        // 3. Replies to reads of earlier pages.
        if offset > head.size {
            sleep(PROCESS_TIME).await;
            self.wait_for_protected(ino).await;
            let _ = timeout(PAGE_READS_TIME, self.mounted.files.overlay().page_reads_ended(ino, offset)).await;
        }
        // The inode's record remembers the short read, and says whether the file has grown since `head` was read.
        let end = offset.max(head.size);
        let is_current = self.inodes().with(ino, |inode| inode.note_short_read(end, head.version, self.caller()));
        // `None`: the mount has no record of the inode, and so knows of no growth.
        if is_current.unwrap_or(true) { SizeAtRead::Current } else { SizeAtRead::Outgrown }
    }

    /// Have the kernel write back what programs have stored through mappings of this file.
    pub async fn write_back_pages(&self, ino: Ino) {
        // Only the holder of the inode's *update lock* tells the kernel to drop pages. Take that lock before checking
        // whether the file has pages: another holder may have recorded them as dropped, and still wait for the kernel
        // to write them back.
        let Some(lock) = self.lock_updates(ino).await else { return };
        // Drop all pages, from the offset 0 on. The kernel writes dirty pages back before it drops them.
        let update = self.inodes().and_then(ino, |inode| {
            let update = inode.update_to_drop_pages(0)?;
            inode.note_update(update, self.caller());
            Some(update)
        });
        self.send_update(ino, update, lock).await;

        // Also wait for the write-backs that had already begun. On older kernels the notification does not wait for
        // them, because they use temporary copies of the pages. The mount has a queue for each file (in its `overlay`),
        // in which a write waits for the earlier write-backs that it overlaps. So enter that queue as a write without a
        // range, which overlaps all.
        let pending = self.mounted.files.overlay().write_arrived(ino, None);
        pending.wait_in_queue().await;
    }
}
