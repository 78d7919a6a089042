//! Prepares the kernel for the reply to a change of attributes, such as `chmod` or `truncate`.
//!
//! The kernel keeps a [copy](super) of an inode's attributes. A reply updates the copy only when the calling thread
//! runs again and *processes* the reply. The kernel discards an ordinary reply if the copy was updated after the
//! request began. But the reply to a change of attributes is *unconditional*: it is accepted, however old it is:
//!
//! 1. Thread A gets the reply to its `chmod`, with the size 100, but does not run yet.
//! 2. The file grows, and a reply to thread B brings the size 200.
//! 3. A processes its reply, and the copy has the size 100 again.
//!
//! To prevent that, the mount records the reply to A, and delays the reply to B until A has had time to run.
//!
//! The mount can also raise the size in the copy by a *notification*, a message without a request. The notifications
//! that precede one reply are an *update*. A request holds the inode's *update lock* while it sends them.

use super::update::POLL_PAUSE;
use crate::operations::call::Call;
use keelfs_fs::Attributes;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long a truncation waits for a notification that raises the size. The kernel raises the size first, and only then
/// may block on a page. So a notification that takes longer than this has raised the size already.
const EXTEND_TIME: Duration = Duration::from_millis(200);

impl Call {
    /// Prepare the kernel for the unconditional reply to a change of attributes. Returns the attributes to reply with:
    /// the newest that the mount has seen, which may be newer than those that this request has `found`.
    ///
    /// The kernel does not report when the caller has processed the reply. The mount assumes that it takes `time`.
    pub async fn before_unconditional_reply(&self, found: Attributes, time: Duration) -> Attributes {
        let inodes = self.inodes();
        let caller = self.caller();
        let is_open = self.is_open(&found);

        let update_lock = inodes.note_attributes_then(&found, |inode| inode.lock.clone());
        // Let the *protected* replies to other threads go first. They bring values that reach the copy only by a reply,
        // such as a new mode. Otherwise this request's notifications and reply would make the kernel discard those
        // replies.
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
        // A notification of a larger size must finish first, or it would raise the size again after the truncation.
        // Poll for its end instead of taking the update lock: the lock's holder may wait until pages are written back,
        // and the kernel writes none back during a truncation.
        let may_be_undone = || inodes.note_attributes_then(changed, |inode| inode.size.extending_to > changed.size);
        while may_be_undone() && Instant::now() < deadline {
            sleep(POLL_PAUSE).await;
        }
        inodes.note_attributes_then(changed, |inode| inode.note_truncation(changed, self.tid));
    }
}
