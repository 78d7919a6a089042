//! Two operations on the kernel's page cache: a read of pages that reaches the end of the file, and a forced
//! write-back.
//!
//! The kernel keeps a [*copy*](super) of each inode's attributes. It *discards* the attributes in a reply if anything
//! has updated the copy since the request began. A read of pages can be such an update: if its reply is *short*, with
//! fewer bytes than requested, the kernel lowers the size in the copy to where the reply ends.
//!
//! A *write-back* brings the mount what programs have stored through mappings. The mount forces one by a
//! *notification*, a message without a request, that tells the kernel to drop the file's pages. Only the holder of the
//! inode's *update lock* sends such notifications.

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
        // Suppose that the kernel has the size 20,000, but the file has shrunk to 100 bytes, and this read begins at
        // 8192. The reply is empty, so the kernel lowers its size from 20,000 to 8192. That update would make it discard
        // the unprocessed replies, which have the real size. So let such replies go first, with one wait for each kind:
        //
        // 1. Replies with attributes that are already sent. Their threads process them within `PROCESS_TIME`.
        // 2. Replies that must not be discarded, because no notification could bring their value, such as a new mode.
        //    The mount calls these replies *protected*.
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
        // Take the update lock before looking for pages. Its holder may have recorded the pages as dropped, while the
        // kernel is still writing them back.
        let Some(lock) = self.lock_updates(ino).await else { return };
        // Drop all pages, from the offset 0 on. The kernel writes dirty pages back before it drops them.
        let update = self.inodes().and_then(ino, |inode| {
            let update = inode.update_to_drop_pages(0)?;
            inode.note_update(update, self.caller());
            Some(update)
        });
        self.send_update(ino, update, lock).await;

        // Older kernels write back from temporary copies of pages, so the notification does not wait for write-backs
        // that had already begun. The mount's *overlay* has a queue for each file, in which a write waits for the
        // earlier write-backs that it overlaps. So enter that queue as a write without a range, which overlaps all.
        let pending = self.mounted.files.overlay().write_arrived(ino, None);
        pending.wait_in_queue().await;
    }
}
