//! Prepares the kernel for the reply to a change of attributes, such as `chmod` or `truncate`.
//!
//! Such a reply is *unconditional*: the kernel never discards it, however old its size is. For example, a file grows
//! from 100 to 200 bytes while the reply to a `chmod` is unprocessed. That reply would bring the size 100 back. So the
//! mount records it, and replies with a larger size wait until it is processed.

use super::update::POLL_PAUSE;
use crate::operations::call::Call;
use keelfs_fs::Attributes;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long a truncation waits for a notification that raises the size. The kernel raises the size first, and only then
/// may block on a page. So a notification that takes longer than this has raised the size already.
const EXTEND_TIME: Duration = Duration::from_millis(200);

impl Call {
    /// Prepare the kernel for the unconditional reply to a change of attributes. Returns the attributes to reply with.
    /// `time`: how long the thread is given to process the reply.
    pub async fn before_unconditional_reply(&self, found: Attributes, time: Duration) -> Attributes {
        let inodes = self.inodes();
        let caller = self.caller();
        let is_open = self.is_open(&found);

        let update_lock = inodes.note_attributes_then(&found, |inode| inode.lock.clone());
        self.wait_for_protected(found.ino).await;
        let guard = update_lock.lock_owned().await;
        let (newest, update) = inodes.note_attributes_then(&found, |inode| {
            let update = inode.prepare_unconditional(&found, caller, is_open);
            (inode.newest, update)
        });
        self.send_update(found.ino, update, guard).await;

        // The notification may have taken long, so count the thread's time from now.
        inodes.with(found.ino, |inode| inode.note_unconditional(self.tid, time));
        newest
    }

    /// Prepare the kernel for the unconditional reply to a truncation. That reply must have the size that the
    /// truncation has set, even if a newer one is known.
    pub async fn prepare_truncation_reply(&self, changed: &Attributes) {
        let inodes = self.inodes();
        let deadline = Instant::now() + EXTEND_TIME;
        // A notification that is raising the size must finish first, or it would raise the size again after the
        // truncation. Poll for its end instead of taking the update lock: the lock's holder may wait until pages are
        // written back, and the kernel writes none back during a truncation.
        while inodes.note_attributes_then(changed, |inode| inode.size.is_extending) && Instant::now() < deadline {
            sleep(POLL_PAUSE).await;
        }
        inodes.note_attributes_then(changed, |inode| inode.note_truncation(changed, self.tid));
    }
}
