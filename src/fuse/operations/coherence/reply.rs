//! Prepares the kernel for an ordinary reply with attributes, as to a `stat` or a lookup.
//!
//! The kernel decides much by its own [*copy*](super) of an inode's attributes. Usually the copy is current, and the
//! mount just replies. But after a change, the reply alone may not be enough. A reply updates the copy only when the
//! calling thread runs again and *processes* the reply. And the kernel *discards* the reply if anything else has
//! updated the copy since the request began. The mount has two remedies:
//!
//! * Before the reply, it sends an *update*: one or more *notifications*, which are messages without a request. They
//!   can drop the cached pages of a file whose content has changed, and raise the size of a file that has grown. But
//!   they also make the kernel discard this reply, and the other ordinary ones that are still unprocessed.
//! * Only a reply can bring a new mode, owner or link count, or a smaller size. So the mount *protects* such a reply
//!   from being discarded: notifications and the replies to writes wait until it is processed.
//!
//! The inode's record, a [`KernelInode`], decides which remedy is needed. This file does the waiting and the sending.

use super::update::POLL_PAUSE;
use crate::kernel_cache::inode::{Caller, KernelInode, Purpose, Update};
use crate::operations::call::Call;
use keelfs_fs::{Attributes, FileKind};
use std::time::Instant;
use tokio::time::{sleep, sleep_until};

enum Plan {
    Reply(PlannedReply),
    /// Another thread has yet to process a reply with a smaller size. That reply is
    /// [unconditional](super::unconditional): the kernel never discards it, so it would bring the smaller size back.
    WaitForUnconditional,
}

/// A reply with attributes, and what must happen before it is sent. The [`KernelInode`] has already recorded it.
struct PlannedReply {
    attributes: Attributes,
    /// The notification to send first.
    update: Option<Update>,
    /// The reply must wait until then, for other threads to process their replies.
    not_before: Option<Instant>,
}

impl Call {
    pub fn caller(&self) -> Caller {
        Caller { tid: self.tid, arrived: self.arrived }
    }

    /// Prepare the kernel for a reply with the attributes that this request has `found`. Returns the attributes to
    /// reply with, which may be newer. `purpose` says whether the caller is about to seek or to read.
    pub async fn prepare_reply(&self, found: Attributes, purpose: Purpose) -> Attributes {
        let inodes = self.inodes();
        let caller = self.caller();
        let is_open = self.is_open(&found);

        // A notification would make the kernel discard the protected replies to other threads, so they go first.
        let (update_lock, needs_update) = inodes.note_attributes_then(&found, |inode| {
            let needs_update = inode.update_before_reply(caller, is_open, purpose).is_some();
            (inode.lock.clone(), needs_update)
        });
        if needs_update {
            self.wait_for_protected(found.ino).await;
        }

        // The update lock lets only one request at a time send an update. Decide again under that lock, because other
        // requests may have updated the kernel meanwhile.
        let (guard, planned) = loop {
            let guard = update_lock.clone().lock_owned().await;
            let plan = inodes.note_attributes_then(&found, |inode| plan_reply(inode, caller, is_open, purpose));
            match plan {
                Plan::Reply(planned) => break (guard, planned),
                Plan::WaitForUnconditional => drop(guard),
            }
            sleep(POLL_PAUSE).await;
        };

        self.send_update(found.ino, planned.update, guard).await;
        if let Some(time) = planned.not_before {
            sleep_until(time.into()).await;
        }
        planned.attributes
    }

    /// Whether the inode is a regular file that a program has open on this mount.
    pub fn is_open(&self, inode: &Attributes) -> bool {
        inode.kind == FileKind::File && self.handles().is_open(inode.ino)
    }
}

/// Decide what must precede a reply with the newest attributes. Unless the reply must wait, record it.
fn plan_reply(inode: &mut KernelInode, caller: Caller, is_open: bool, purpose: Purpose) -> Plan {
    if inode.would_lose_growth(caller) {
        return Plan::WaitForUnconditional;
    }
    // After its reply, the caller may read cached pages. An update that drops those pages must wait for such readers
    // before it raises the size.
    if is_open {
        inode.pages.readers.note(caller.tid, Instant::now());
    }

    let update = inode.update_before_reply(caller, is_open, purpose);
    if let Some(update) = update {
        inode.note_update(update, caller);
    }
    // `note_reply` must know of an update, because the kernel then discards this reply too. The result is the delay of
    // a protected reply, which waits until earlier notifications and the replies to other threads' writes are done.
    let delay_until = inode.note_reply(caller, update.is_some());
    // When another thread processes the reply to its unlink, the kernel subtracts one from the link count in the copy.
    // If this reply brought the lower count first, the link would be subtracted twice.
    let unlinks_until = inode.replies.unlinking.until(caller);
    Plan::Reply(PlannedReply { attributes: inode.newest, update, not_before: delay_until.max(unlinks_until) })
}
