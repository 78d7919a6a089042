//! Prepares the kernel for the unconditional reply to a change of attributes, such as `chmod` or `truncate`.
//!
//! The kernel accepts such a reply however old it is, so it could undo a later reply with a larger size. The mount
//! therefore delays such later replies until the caller has had time to run.

use super::update::POLL_PAUSE;
use crate::operations::call::Call;
use keelfs_fs::Attributes;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long a truncation waits for a notification that raises the size. The kernel raises the size first, and only then
/// may block on a page. So a notification that takes longer than this has raised the size already.
const EXTEND_TIME: Duration = Duration::from_millis(200);

impl Call {
    /// Returns the attributes to reply with, which may be newer than those that this request has `found`. The mount
    /// assumes that the caller processes the reply within `time`.
    pub async fn before_unconditional_reply(&self, found: Attributes, time: Duration) -> Attributes {
        let inodes = self.inodes();
        let caller = self.caller();
        let is_open = self.is_open(&found);

        let update_lock = inodes.note_attributes_then(&found, |inode| inode.lock.clone());
        // This request's notifications and reply would make the kernel discard the protected replies.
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

    /// The reply to a truncation must have the size that the truncation has set, even if a newer one is known.
    pub async fn prepare_truncation_reply(&self, changed: &Attributes) {
        let inodes = self.inodes();
        let deadline = Instant::now() + EXTEND_TIME;
        // A notification of a larger size must finish first, or it would raise the size again. Poll instead of taking
        // the update lock: its holder may wait until pages are written back, and the kernel writes none back during a
        // truncation.
        let may_be_undone = || inodes.note_attributes_then(changed, |inode| inode.size.extending_to > changed.size);
        while may_be_undone() && Instant::now() < deadline {
            sleep(POLL_PAUSE).await;
        }
        inodes.note_attributes_then(changed, |inode| inode.note_truncation(changed, self.tid));
    }
}
