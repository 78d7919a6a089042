//! Sends the notifications of an [`Update`].
//!
//! Only the holder of the inode's update lock sends them. A notification makes the kernel discard the replies in
//! flight, so a request first waits until the protected replies to other threads are processed.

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
pub const POLL_PAUSE: Duration = Duration::from_millis(1);
const PROTECTED_WAIT_TIME: Duration = PROCESS_TIME.saturating_mul(3);

pub type UpdateGuard = OwnedMutexGuard<()>;

impl Call {
    /// `None`: the kernel does not know the inode.
    pub(super) async fn lock_updates(&self, ino: Ino) -> Option<UpdateGuard> {
        let lock = self.inodes().with(ino, |inode| inode.lock.clone())?;
        Some(lock.lock_owned().await)
    }

    /// The request that had the lock before may have added a protected reply, so this waits a second time if necessary.
    /// There is no third wait, so that the delay is limited. If a protected reply is then discarded, the mount [checks
    /// new permissions](crate::operations::permissions) itself.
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

    pub(super) async fn wait_for_protected(&self, ino: Ino) {
        let deadline = Instant::now() + PROTECTED_WAIT_TIME;
        while let Some(until) = self.protected_until(ino)
            && Instant::now() < deadline
        {
            sleep_until(until.min(deadline).into()).await;
        }
    }

    fn protected_until(&self, ino: Ino) -> Option<Instant> {
        let until = self.inodes().and_then(ino, |inode| inode.replies.protected.until(self.caller()));
        until.filter(|until| *until > Instant::now())
    }

    pub(super) async fn send_update(&self, ino: Ino, update: Option<Update>, lock: UpdateGuard) {
        let Some(update) = update else { return };
        let caller = self.caller();
        self.run_blocking_update(ino, lock, move |mounted| notify(mounted, ino, update, caller)).await;
    }

    /// The inode's record already counts the update as sent, so it must happen. It gets a task of its own, because the
    /// task of a request ends if its caller is killed.
    pub(super) async fn run_blocking_update(
        &self,
        ino: Ino,
        lock: UpdateGuard,
        update: impl FnOnce(&Mounted) + Send + 'static,
    ) {
        let mounted = self.mounted.clone();
        let sent = self.mounted.runtime.spawn(async move {
            // The update blocks while the kernel is reading a page of the file, and only this process can answer that
            // read. If the process is killed meanwhile, the mount hangs until `umount -f`. This wait makes that rare.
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

/// Blocks.
fn notify(mounted: &Mounted, ino: Ino, update: Update, caller: Caller) {
    let notifier = mounted.kernel.notifier();
    let inodes = mounted.kernel.inodes();

    // Either notification makes the kernel discard the replies in flight.
    if let Some(offset) = update.drop_from {
        notifier.drop_pages(ino, offset);
    } else if update.discards {
        notifier.drop_attributes(ino);
    }
    if update.awaits_readers {
        let readers = inodes.with(ino, |inode| inode.pages.readers.take_others(caller.tid));
        readers.unwrap_or_default().wait();
    }

    // The file may have been truncated meanwhile. A truncation that completes from now on waits until `extending_to` is
    // cleared.
    let extending_to = inodes.with(ino, |inode| {
        inode.size.extending_to = update.extend_to.map_or(0, |size| size.min(inode.newest.size));
        inode.size.extending_to
    });
    let min_size = extending_to.unwrap_or(0);
    if min_size > 0 {
        notifier.extend(ino, min_size);
    }

    // The time for which protected replies wait began when this update was planned, and may have run out. So record the
    // notifications again.
    inodes.with(ino, |inode| {
        inode.size.extending_to = 0;
        inode.note_invalidation(min_size, caller);
    });
}
