//! Two operations on the kernel's page cache: a short read, and a forced write-back.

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
    /// `head`: the version and the size of the file when it was read.
    pub async fn prepare_short_read_reply(&self, ino: Ino, offset: u64, head: &Head) -> SizeAtRead {
        // A read that begins beyond the end makes the kernel lower its size to `offset`, which is still too large. It
        // would then discard the replies that bring the real size. So let those go first: replies that are already
        // sent, protected replies, and replies to reads of earlier pages.
        if offset > head.size {
            sleep(PROCESS_TIME).await;
            self.wait_for_protected(ino).await;
            let _ = timeout(PAGE_READS_TIME, self.mounted.files.overlay().page_reads_ended(ino, offset)).await;
        }
        let end = offset.max(head.size);
        let is_current = self.inodes().with(ino, |inode| inode.note_short_read(end, head.version, self.caller()));
        if is_current.unwrap_or(true) { SizeAtRead::Current } else { SizeAtRead::Outgrown }
    }

    /// Have the kernel write back what programs have stored through mappings of this file.
    pub async fn write_back_pages(&self, ino: Ino) {
        // Take the lock before checking for pages: another request may have recorded them as dropped, and still wait
        // for the kernel to write them back.
        let Some(lock) = self.lock_updates(ino).await else { return };
        // The kernel writes dirty pages back before it drops them.
        let update = self.inodes().and_then(ino, |inode| {
            let update = inode.update_to_drop_pages(0)?;
            inode.note_update(update, self.caller());
            Some(update)
        });
        self.send_update(ino, update, lock).await;

        // On older kernels the notification does not wait for the write-backs that had already begun, because they use
        // temporary copies of the pages. A write without a range waits for all of them.
        let pending = self.mounted.files.overlay().write_arrived(ino, None);
        pending.wait_in_queue().await;
    }
}
