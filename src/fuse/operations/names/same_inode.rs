//! Keeps the kernel from taking the source and the target of a rename for the same file.
//!
//! The kernel looks up the source, and then the target. If both lead to one inode, it reports success without sending
//! the rename, as rename(2) specifies for two hard links. So two workers could both claim one job:
//!
//! 1. A thread on this mount renames `queue/7` to `work/7`. The kernel finds inode 12 at `queue/7`.
//! 2. Another mount makes the same rename.
//! 3. The kernel finds inode 12 at `work/7` too.
//!
//! The mount answers the lookup in step 3 with `ESTALE`. The kernel then starts the rename again, once, and finds no
//! source. This may also hit a rename whose target has just had another name. That rename succeeds at its second try.

use crate::callers::{UNKNOWN_THREAD, intent};
use crate::kernel_cache::rename_sources::{Lookups, Source};
use crate::operations::call::Call;
use fuser::Errno;
use keelfs_fs::{Attributes, FileKind, Location};
use keelfs_proxy::ask;

impl Call {
    pub(super) fn note_possible_source(&self, source: Source, is_cached: bool) {
        // Any thread can use a cached name without a lookup, and the threads without an id cannot be told apart.
        if is_cached || self.tid == UNKNOWN_THREAD {
            self.inodes().with(source.ino, |inode| inode.share_name(&source.at));
        }
        self.mounted.kernel.rename_sources().note(self.tid, source);
    }

    /// `ESTALE` if the caller may be renaming the inode that it has `found`, from a name that the inode has lost.
    pub(super) async fn check_not_source(
        &self,
        at: &Location,
        found: &Attributes,
        previous: Option<Lookups>,
    ) -> Result<(), Errno> {
        let ino = found.ino;
        let looked_up = previous.and_then(|lookups| lookups.name_of(ino, at));
        let shared = || self.inodes().and_then(ino, |inode| inode.shared_name(self.caller()));
        let Some(from) = looked_up.or_else(shared).filter(|from| from != at) else { return Ok(()) };

        // For a directory in another parent, the kernel starts again by itself (see `directory_nodes`).
        let is_noticed_by_kernel = found.kind == FileKind::Directory && from.parent != at.parent;
        if is_noticed_by_kernel {
            return Ok(());
        }
        // Boxed: most requests do not need this future.
        Box::pin(self.restart_if_moved(Source { ino, at: from }, at)).await
    }

    async fn restart_if_moved(&self, source: Source, target: &Location) -> Result<(), Errno> {
        let at_source = self.ask(ask::lookup(source.at.parent, source.at.name.clone())).await;
        let is_hard_link = at_source.is_ok_and(|found| found.ino == source.ino);
        // Some other calls, such as `inotify_add_watch`, would pass `ESTALE` on to the program.
        if is_hard_link || !self.may_be_renaming_to(target).await {
            return Ok(());
        }

        // If the kernel had a file at the target, it ignores this error, and repeats only the lookup. That must fail
        // too, so the source stays recorded for the caller until its rename really starts again.
        self.inodes().with(source.ino, |inode| inode.unshare_name());
        self.mounted.kernel.rename_sources().note(self.tid, source);
        self.mounted.kernel.expect_restart(target.parent, self.proxy().has_lease());
        Err(Errno::ESTALE)
    }

    async fn may_be_renaming_to(&self, target: &Location) -> bool {
        let tid = self.tid;
        // The replay process only repeats renames that have happened, to raise their events.
        if self.mounted.replay.is_replay(tid) {
            return false;
        }
        // The kernel starts again only once, and the lookup of the source must not use that up.
        let name = target.name.clone();
        let may_be_target = move || intent::created_name(tid).is_none_or(|created| created == name.as_bytes());
        tokio::task::spawn_blocking(move || intent::may_be_renaming(tid) && may_be_target()).await.unwrap_or(true)
    }
}
