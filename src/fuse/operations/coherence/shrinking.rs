//! Lowers the kernel's size of a file that has shrunk, by a [refresh](crate::kernel_cache::refresher), before the
//! caller seeks to its end or reads its pages.

use super::update::POLL_PAUSE;
use crate::kernel_cache::inode::{Caller, KernelInode};
use crate::kernel_cache::refresher::FileDescriptors;
use crate::kernel_cache::times::LATE_TIME;
use crate::mounted::Mounted;
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::Ino;
use tokio::time::{sleep, sleep_until};

#[derive(Clone, Copy, PartialEq, Eq)]
enum OutdatedPages {
    None,
    MustBeDropped,
}

impl Call {
    /// The caller must have the file open. If the refresher fails, only the reply to the caller can lower the size.
    pub async fn lower_size(&self, ino: Ino) -> Result<(), Errno> {
        let Some(file) = self.find_callers_descriptor(ino).await else {
            let message = "a file that has just shrunk may seem longer, because this mount cannot see the caller's descriptors in \
                           /proc: it needs Linux 5.9, the machine's pid namespace, and the capability SYS_PTRACE";
            self.mounted.warnings.warn("descriptors", message);
            return Ok(());
        };

        self.wait_for_replies_with_larger_size(ino).await;
        // A refresh makes the kernel discard the replies in flight.
        let Some(lock) = self.lock_after_protected(ino).await else { return Ok(()) };
        self.wait_for_updates_by_others(ino).await;

        // Read the attributes only now, because this mount may have changed the file during the waits. The kernel would
        // accept outdated ones, because the refresher's `statx` begins after that change.
        let found = self.attributes(ino).await?;
        if let Some(pages) = self.inodes().note_attributes_then(&found, begin_refresh_if_needed) {
            let caller = self.caller();
            self.run_blocking_update(ino, lock, move |mounted| refresh(mounted, ino, file, pages, caller)).await;
        }
        Ok(())
    }

    async fn find_callers_descriptor(&self, ino: Ino) -> Option<FileDescriptors> {
        let mounted = self.mounted.clone();
        let tid = self.tid;
        tokio::task::spawn_blocking(move || mounted.kernel.refresher()?.find(tid, ino)).await.ok()?
    }

    /// An unconditional reply in flight would bring the larger size back after the refresh.
    async fn wait_for_replies_with_larger_size(&self, ino: Ino) {
        while self.inodes().with(ino, |inode| inode.would_lose_shrinking(self.caller())) == Some(true) {
            sleep(POLL_PAUSE).await;
        }
    }

    /// The writes and unlinks of other threads would make the kernel discard the replies to the refresher, or raise the
    /// size again.
    async fn wait_for_updates_by_others(&self, ino: Ino) {
        let until = self.inodes().and_then(ino, |inode| {
            let needs_refresh = inode.may_seem_longer();
            if needs_refresh { inode.others_update_until(self.caller()) } else { None }
        });
        if let Some(until) = until {
            sleep_until(until.into()).await;
        }
    }
}

/// The kernel may have got the smaller size meanwhile.
fn begin_refresh_if_needed(inode: &mut KernelInode) -> Option<OutdatedPages> {
    if !inode.may_seem_longer() {
        return None;
    }
    let has_outdated_pages = inode.begin_refresh();
    Some(if has_outdated_pages { OutdatedPages::MustBeDropped } else { OutdatedPages::None })
}

/// Blocks.
fn refresh(mounted: &Mounted, ino: Ino, file: FileDescriptors, pages: OutdatedPages, caller: Caller) {
    if pages == OutdatedPages::MustBeDropped {
        let from_offset = 0;
        mounted.kernel.notifier().drop_pages(ino, from_offset);
    }
    let is_accepted = match mounted.kernel.refresher() {
        Some(refresher) => refresher.refresh(file, LATE_TIME),
        None => false,
    };
    mounted.kernel.inodes().with(ino, |inode| inode.end_refresh(is_accepted, caller));
}
