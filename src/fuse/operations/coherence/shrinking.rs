//! Lowers the kernel's size of a file that has shrunk, before the caller seeks to its end or reads its pages.
//!
//! For `lseek(SEEK_END)`, the kernel asks for the attributes, but then uses the size in its own [*copy*](super) of
//! them. It discards the reply if anything else has updated the copy since the request began. The mount can raise the
//! size by a notification, but only a reply can lower it.
//!
//! So after another machine has truncated a file from 200 to 100 bytes, `lseek` here could still return 200. To prevent
//! that, the mount makes a *refresh* before it replies: a thread of the mount, the
//! [refresher](crate::kernel_cache::refresher), calls `statx` on the file until the kernel has accepted a reply.

use super::update::POLL_PAUSE;
use crate::kernel_cache::inode::{Caller, KernelInode};
use crate::kernel_cache::refresher::FileDescriptors;
use crate::kernel_cache::times::LATE_TIME;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::Ino;
use tokio::time::{sleep, sleep_until};

impl Call {
    /// Have the refresher lower the kernel's size of a file that has shrunk, and that the caller has open. If the
    /// refresher fails, only the reply to the caller can lower the size.
    pub async fn lower_size(&self, ino: Ino) -> Result<(), Errno> {
        let inodes = self.inodes();
        let caller = self.caller();

        // The refresher reaches the file through a descriptor of the caller.
        let mounted = self.mounted.clone();
        let find = move || mounted.kernel.refresher()?.find(caller.tid, ino);
        let Ok(Some(file)) = tokio::task::spawn_blocking(find).await else {
            let message = "a file that has just shrunk may seem longer, because this mount cannot see the caller's descriptors in \
                           /proc: it needs Linux 5.9, the machine's pid namespace, and the capability SYS_PTRACE";
            self.mounted.warnings.warn("descriptors", message);
            return Ok(());
        };

        // The kernel never discards the reply to a change of attributes, such as `chmod`. If another thread has yet to
        // process one with the larger size, that size would come back after the refresh.
        while inodes.with(ino, |inode| inode.would_lose_shrinking(caller)) == Some(true) {
            sleep(POLL_PAUSE).await;
        }
        // A refresh updates the copy, so the kernel would discard the replies that other threads have yet to process.
        // Wait for the *protected* ones, which bring a value that only a reply can bring, such as a new mode. Then take
        // the lock for updates of the copy. There is no lock, and no copy, if the kernel does not know the inode.
        let Some(lock) = self.lock_after_protected(ino).await else { return Ok(()) };
        // The writes and unlinks of other threads update the copy when they are processed. That would make the kernel
        // discard the replies to the refresher, or raise the size again.
        let others_until = inodes
            .and_then(ino, |inode| if inode.may_seem_longer() { inode.others_update_until(caller) } else { None });
        if let Some(until) = others_until {
            sleep_until(until.into()).await;
        }

        // Read the attributes only now, because this mount may have changed the file during the waits. The refresher's
        // request begins after such a change, so the kernel would accept its reply even with older attributes.
        let found = self.attributes(ino).await?;
        // No refresh is needed if the kernel has got the smaller size meanwhile.
        let begin_if_needed =
            |inode: &mut KernelInode| if inode.may_seem_longer() { Some(inode.begin_refresh()) } else { None };
        let Some(drops_pages) = inodes.note_attributes_then(&found, begin_if_needed) else { return Ok(()) };
        self.run_blocking_update(ino, lock, move |mounted| refresh(mounted, ino, file, drops_pages, caller)).await;
        Ok(())
    }
}

/// Run a refresh that [`KernelInode::begin_refresh`] has begun, and record its outcome. Blocks. `drops_pages`: the
/// file's cached pages are outdated, so all of them, from offset 0, must be dropped first.
fn refresh(mounted: &Mounted, ino: Ino, file: FileDescriptors, drops_pages: bool, caller: Caller) {
    if drops_pages {
        mounted.kernel.notifier().drop_pages(ino, 0);
    }
    let is_accepted = match mounted.kernel.refresher() {
        Some(refresher) => refresher.refresh(file, LATE_TIME),
        None => false,
    };
    mounted.kernel.inodes().with(ino, |inode| inode.end_refresh(is_accepted, caller));
}
