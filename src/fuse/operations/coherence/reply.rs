//! Prepares the kernel for an ordinary reply with attributes, as to a `stat` or a lookup. The [`KernelInode`] decides;
//! this file does the waiting and the sending.

use super::update::POLL_PAUSE;
use crate::kernel_cache::inode::{Caller, KernelInode, Purpose, Update};
use crate::operations::call::Call;
use keelfs_fs::{Attributes, FileKind};
use std::time::Instant;
use tokio::time::{sleep, sleep_until};

enum Plan {
    Reply(PlannedReply),
    /// An [unconditional](super::unconditional) reply to another thread would bring a smaller size back.
    WaitForUnconditional,
}

/// The [`KernelInode`] has already recorded this reply.
struct PlannedReply {
    attributes: Attributes,
    update: Option<Update>,
    not_before: Option<Instant>,
}

impl Call {
    pub fn caller(&self) -> Caller {
        Caller { tid: self.tid, arrived: self.arrived }
    }

    /// Returns the attributes to reply with, which may be newer than those that this request has `found`.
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

        // Decide again under the lock, because other requests may have updated the kernel meanwhile.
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

    pub fn is_open(&self, inode: &Attributes) -> bool {
        inode.kind == FileKind::File && self.handles().is_open(inode.ino)
    }
}

/// Unless the reply must wait, this records it.
fn plan_reply(inode: &mut KernelInode, caller: Caller, is_open: bool, purpose: Purpose) -> Plan {
    if inode.would_lose_growth(caller) {
        return Plan::WaitForUnconditional;
    }
    // After its reply, the caller may read cached pages.
    if is_open {
        inode.pages.readers.note(caller.tid, Instant::now());
    }

    let update = inode.update_before_reply(caller, is_open, purpose);
    if let Some(update) = update {
        inode.note_update(update, caller);
    }
    let delay_until = inode.note_reply(caller, update.is_some());
    // If this reply brought the lower link count before another thread has processed its unlink, the link would be
    // subtracted twice.
    let unlinks_until = inode.replies.unlinking.until(caller);
    Plan::Reply(PlannedReply { attributes: inode.newest, update, not_before: delay_until.max(unlinks_until) })
}
