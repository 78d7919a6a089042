//! Keeps the kernel's copy right when this mount writes to a file, or removes one of its names.
//!
//! After these changes, the kernel updates the copy by itself, and discards the replies in flight. So the reply to a
//! write first waits for the protected replies.

use crate::kernel_cache::inodes::ResizeGuard;
use crate::kernel_cache::times::PROCESS_TIME;
use crate::operations::call::Call;
use keelfs_fs::{Attributes, FileKind, Ino};
use std::time::Instant;

impl Call {
    /// Call this before any wait, and keep the guard until the reply.
    pub fn begin_resize(&self, ino: Ino) -> ResizeGuard {
        self.mounted.kernel.inodes().begin_resize(ino, self.tid)
    }

    /// Prepare the kernel for the reply to a write, an allocation or a copy. With that reply, the kernel itself raises
    /// its size of the file to at least `min_size`.
    pub async fn prepare_change_reply(&self, ino: Ino, changed: Option<&Attributes>, min_size: u64) {
        let Some(lock) = self.lock_after_protected(ino).await else { return };
        let update = self.inodes().and_then(ino, |inode| {
            if let Some(changed) = changed {
                inode.note_attributes(changed);
            }
            inode.adjust_steadiness_to_write(min_size);
            // Decide this while the record still has the former size.
            let update = inode.update_before_growth(min_size);
            inode.note_invalidation(min_size, self.caller());
            update
        });
        self.send_update(ino, update, lock).await;
    }

    /// As [`Call::prepare_change_reply`], for a write through the page cache. The kernel may keep a page locked until
    /// the reply, and a notification would wait for that page for ever. So this sends none, and does not take the
    /// update lock, under which another request may be sending one.
    pub async fn prepare_paged_write_reply(&self, written: &Attributes, end: u64) {
        self.wait_for_protected(written.ino).await;
        self.inodes().with(written.ino, |inode| {
            inode.note_attributes(written);
            inode.adjust_steadiness_to_write(end);
            inode.note_invalidation(end, self.caller());
        });
    }

    /// Run a `change` that removes a name of the inode `seen`.
    ///
    /// When the kernel processes the reply, it subtracts one from the link count in the copy. If another reply brought
    /// the new count first, the link would be subtracted twice. So this holds the update lock during the change, and
    /// afterwards delays other replies. The last name needs neither step, because the count then ends at 0 in either
    /// order.
    pub async fn run_unlink<T, E>(
        &self,
        seen: &Attributes,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let is_last_name = seen.kind == FileKind::Directory || seen.nlink == 1;
        if is_last_name {
            // The kernel may still use the removed inode, so it counts as in use until the kernel forgets it.
            self.handles().set_removed_here(seen.ino, true);
            return change.await.inspect_err(|_| self.handles().set_removed_here(seen.ino, false));
        }
        let _lock = self.lock_updates(seen.ino).await;
        let changed = change.await?;
        self.inodes().with(seen.ino, |inode| inode.replies.unlinking.add(self.tid, Instant::now(), PROCESS_TIME));
        Ok(changed)
    }
}
