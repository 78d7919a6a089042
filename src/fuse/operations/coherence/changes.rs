//! Keeps the kernel's attributes of an inode right when this mount writes to the file, or removes one of its names.
//!
//! The kernel keeps a [*copy*](super) of each inode's attributes, and after these changes it updates the copy by
//! itself. After a write of 5 bytes at the offset 100, it raises the size to at least 105. After an unlink, it
//! subtracts one from the link count.
//!
//! After such a change, the kernel also discards the attributes in the replies to requests that began earlier. That is
//! harmful if the kernel needs one of those replies, for example to learn a new mode. A needed reply is *protected*:
//! the reply to a write waits, for a limited time, until the kernel has processed the needed reply.
//!
//! The mount keeps a *record* of what the kernel may have of each inode, and enters each change there. The mount can
//! correct the copy by a *notification*, a message that it sends without a request. Only the holder of the inode's
//! *update lock* may send notifications.

use crate::kernel_cache::inodes::ResizeGuard;
use crate::kernel_cache::times::PROCESS_TIME;
use crate::operations::call::Call;
use keelfs_fs::{Attributes, FileKind, Ino};
use std::time::Instant;

impl Call {
    /// Record that this request is a *resize*: a truncation or an allocation that may extend the file. From the start
    /// of a resize until its caller has processed the reply, the kernel discards all other replies about the inode. So
    /// call this before any wait, and keep the guard until the reply.
    pub fn begin_resize(&self, ino: Ino) -> ResizeGuard {
        self.mounted.kernel.inodes().begin_resize(ino, self.tid)
    }

    /// Prepare the kernel for the reply to a write, an allocation or a copy. With that reply, the kernel itself raises
    /// its size of the file to at least `min_size`. `changed`: the new attributes, if the cluster has returned them.
    pub async fn prepare_change_reply(&self, ino: Ino, changed: Option<&Attributes>, min_size: u64) {
        // There is no lock, and nothing to prepare, if the kernel does not know the inode.
        let Some(lock) = self.lock_after_protected(ino).await else { return };
        let update = self.inodes().and_then(ino, |inode| {
            if let Some(changed) = changed {
                inode.note_attributes(changed);
            }
            // The kernel may cache the attributes while they are *steady*: the copy is certainly right, apart from
            // the times. If `min_size` is the file's real size, this reply lets the copy catch up with a growth. If
            // `min_size` is larger, this reply makes the copy wrong.
            inode.adjust_steadiness_to_write(min_size);
            // If the file grows, the cached page at its former end must be dropped: it has zeros after that end, where
            // other mounts may have appended data. Decide that while the record still has the former size.
            let update = inode.update_before_growth(min_size);
            // Like a notification, the reply to this change makes the kernel discard the replies in flight.
            inode.note_invalidation(min_size, self.caller());
            update
        });
        self.send_update(ino, update, lock).await;
    }

    /// As [`Call::prepare_change_reply`], for a write through the page cache. The kernel may keep a page locked until
    /// the reply to this write, and a notification would wait for that page for ever. So this sends no notification. It
    /// does not take the update lock either, because its holder may be sending one.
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
    /// When the kernel processes the reply, it subtracts one from the link count in the copy. Suppose that a file has
    /// two names, and the reply to another request brings the new count 1 first. The subtraction would then give 0,
    /// although the file still has a name. So this holds the update lock during the change, and afterwards delays other
    /// replies until the kernel has subtracted.
    ///
    /// The last name needs neither step, because the count then ends at 0 in either order.
    pub async fn run_unlink<T, E>(
        &self,
        seen: &Attributes,
        change: impl Future<Output = Result<T, E>>,
    ) -> Result<T, E> {
        let is_last_name = seen.kind == FileKind::Directory || seen.nlink == 1;
        if is_last_name {
            // The kernel may still use the removed inode, so the cluster must keep it. From now on, the mount counts
            // the inode as in use until the kernel forgets it. The kernel forgets a removed inode without being asked.
            self.handles().note_removal(seen.ino);
            return change.await;
        }
        let _lock = self.lock_updates(seen.ino).await;
        let changed = change.await?;
        self.inodes().with(seen.ino, |inode| inode.replies.unlinking.add(self.tid, Instant::now(), PROCESS_TIME));
        Ok(changed)
    }
}
