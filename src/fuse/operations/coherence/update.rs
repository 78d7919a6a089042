//! Tells the kernel to correct what it has cached of a file.
//!
//! A *notification* is a message that the mount sends to the kernel without a request. It can drop a file's cached
//! attributes or pages, or raise its size. An [`Update`] is the set of notifications that [one reply needs](super).
//! Each inode has an *update lock*, so that only one request at a time sends an update.
//!
//! A reply is *in flight* from when the mount sends it until the waiting thread has processed it. As a side effect of a
//! notification, the kernel discards the replies in flight about that inode. But a reply may bring a value that no
//! notification can bring, such as a new mode. Such a reply is *protected*: a request waits until the protected replies
//! to other threads are processed, and only then takes the lock.

use crate::kernel_cache::inode::{Caller, Update};
use crate::kernel_cache::times::PROCESS_TIME;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use keelfs_fs::Ino;
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;
use tokio::time::{sleep_until, timeout};

/// How long a notification waits for the reads of pages to end, before it is sent nevertheless.
pub const PAGE_READS_TIME: Duration = Duration::from_millis(100);
/// The pause between two looks at an inode's record, while a request waits for it to change.
pub const POLL_PAUSE: Duration = Duration::from_millis(1);
/// How long a reply or a notification waits for protected replies.
const PROTECTED_WAIT_TIME: Duration = PROCESS_TIME.saturating_mul(3);

/// The guard of an inode's update lock.
pub type UpdateGuard = OwnedMutexGuard<()>;

impl Call {
    /// Take the update lock of an inode. `None`: the kernel does not know the inode.
    pub(super) async fn lock_updates(&self, ino: Ino) -> Option<UpdateGuard> {
        let lock = self.inodes().with(ino, |inode| inode.lock.clone())?;
        Some(lock.lock_owned().await)
    }

    /// As [`Call::lock_updates`], after the protected replies are processed.
    ///
    /// The request that had the lock before may have added a protected reply, so this waits a second time if necessary.
    /// There is no third wait, so that the delay is limited. A protected reply may then be discarded. For that case,
    /// the mount [checks new permissions](crate::operations::permissions) itself.
    pub(super) async fn lock_after_protected(&self, ino: Ino) -> Option<UpdateGuard> {
        self.wait_for_protected(ino).await;
        let lock = self.lock_updates(ino).await?;
        if self.protected_until(ino).is_none() {
            return Some(lock);
        }
        drop(lock);
        self.wait_for_protected(ino).await;
        self.lock_updates(ino).await
    }

    /// Wait until the kernel has processed the replies that it must not discard, for [`PROTECTED_WAIT_TIME`] at most.
    pub(super) async fn wait_for_protected(&self, ino: Ino) {
        let deadline = Instant::now() + PROTECTED_WAIT_TIME;
        while let Some(until) = self.protected_until(ino)
            && Instant::now() < deadline
        {
            sleep_until(until.min(deadline).into()).await;
        }
    }

    /// Until when a protected reply to another thread may be unprocessed. `None`: there is no such reply any more.
    fn protected_until(&self, ino: Ino) -> Option<Instant> {
        let until = self.inodes().and_then(ino, |inode| inode.replies.protected.until(self.caller()));
        until.filter(|until| *until > Instant::now())
    }

    /// Send the notifications of an update, if there is one, and then release the lock.
    pub(super) async fn send_update(&self, ino: Ino, update: Option<Update>, lock: UpdateGuard) {
        let Some(update) = update else { return };
        let caller = self.caller();
        self.run_blocking_update(ino, lock, move |mounted| notify(mounted, ino, update, caller)).await;
    }

    /// Run `update`, which may block on pages, and then release the lock.
    ///
    /// The mount's record of the inode already counts the update as sent, so it must happen. It gets a task of its own,
    /// because the task of a request ends if its caller is killed.
    pub(super) async fn run_blocking_update(
        &self,
        ino: Ino,
        lock: UpdateGuard,
        update: impl FnOnce(&Mounted) + Send + 'static,
    ) {
        let mounted = self.mounted.clone();
        let sent = self.mounted.runtime.spawn(async move {
            // The update blocks while the kernel is reading a page of the file, and only this process can answer that
            // read. If the process is killed meanwhile, the mount hangs until `umount -f`. To make that rare, first
            // wait a moment for the reads at all offsets of the file.
            let _ = timeout(PAGE_READS_TIME, mounted.files.overlay().page_reads_ended(ino, u64::MAX)).await;
            let run = move || {
                update(&mounted);
                drop(lock);
            };
            tokio::task::spawn_blocking(run).await
        });
        // An error means that the mount is ending.
        let _ = sent.await;
    }
}

/// Send the notifications of an update. Blocks.
fn notify(mounted: &Mounted, ino: Ino, update: Update, caller: Caller) {
    let notifier = mounted.kernel.notifier();
    let inodes = mounted.kernel.inodes();

    // Either notification makes the kernel discard the replies in flight.
    if let Some(offset) = update.drop_from {
        notifier.drop_pages(ino, offset);
    } else if update.discards {
        notifier.drop_attributes(ino);
    }
    // Another thread may still be reading the dropped last page, which has zeros after the former end of the file. Once
    // the size has risen, that thread would return the zeros as data. So wait for such threads first.
    if update.awaits_readers {
        let readers = inodes.with(ino, |inode| inode.pages.readers.take_others(caller.tid));
        readers.unwrap_or_default().wait();
    }

    // Raise the size, but not beyond the newest one: the file may have been truncated meanwhile. A truncation to a
    // smaller size that completes from now on waits until `extending_to` is cleared.
    let extending_to = inodes.with(ino, |inode| {
        inode.size.extending_to = update.extend_to.map_or(0, |size| size.min(inode.newest.size));
        inode.size.extending_to
    });
    let min_size = extending_to.unwrap_or(0);
    if min_size > 0 {
        notifier.extend(ino, min_size);
    }

    // The kernel might discard a protected reply that closely follows a notification. So the mount delays such replies
    // for `PROCESS_TIME` after it has recorded a notification. That time began when this update was planned, and may
    // have run out during the steps above. So record the notifications again. The kernel's size is now at least
    // `min_size`.
    inodes.with(ino, |inode| {
        inode.size.extending_to = 0;
        inode.note_invalidation(min_size, caller);
    });
}
