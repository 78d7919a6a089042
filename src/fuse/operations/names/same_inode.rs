//! Keeps the kernel from taking the source and the target of a rename for the same file.
//!
//! The kernel looks up the source, and then the target. If both lead to one node, it reports success without sending
//! the rename, as rename(2) specifies for two hard links. So two workers could both claim one job:
//!
//! 1. A thread on this mount renames `queue/7` to `work/7`. The kernel finds inode 12 at `queue/7`.
//! 2. Another mount makes the same rename.
//! 3. The kernel finds inode 12 at `work/7` too.
//!
//! The reply to the lookup in step 3 depends on the caller:
//!
//! * A thread with an id gets `ESTALE`, unless `/proc` shows that it is not renaming. The kernel then starts the call
//!   again, once, and a rename finds no source. Any other call succeeds at its second try, because the mount sees this
//!   thread start again.
//! * Hidden callers cannot be told apart, so `ESTALE` could hit both tries of a reader. They get the inode with
//!   [another node id](crate::kernel_cache::directory_nodes) instead. The kernel then sends the rename, and the cluster
//!   refuses it. The price is that programs which already use the old node do not share its cached pages and watches.
//!   Where they would lose more than that, hidden callers get `ESTALE` too.

use crate::callers::{UNKNOWN_THREAD, intent};
use crate::kernel_cache::rename_sources::{Lookups, Source};
use crate::kernel_cache::shared_names::{SharedName, SharedNames};
use crate::operations::call::Call;
use fuser::{Errno, INodeNo};
use keelfs_fs::{Attributes, FileKind, Location};
use keelfs_proxy::ask;

/// How often two names are looked up in turn, to tell hard links to a changing file from a file that keeps moving.
const LINK_LOOKUPS_MAX: usize = 8;

impl Call {
    pub(super) fn note_possible_source(&self, source: Source) {
        if self.tid != UNKNOWN_THREAD {
            self.mounted.kernel.rename_sources().note(self.tid, source);
        }
    }

    /// The caller may be renaming the inode that it has `found`, from a name that the inode has lost. Fails with
    /// `ESTALE`, or returns the nodes that the reply must avoid.
    pub(super) async fn check_not_source(
        &self,
        at: &Location,
        found: &Attributes,
        previous: Option<Lookups>,
    ) -> Result<Vec<INodeNo>, Errno> {
        let ino = found.ino;
        let shared =
            self.inodes().and_then(ino, |inode| Some(inode.shared_names()?.possible_sources(at, self.caller())));
        let shared = shared.unwrap_or_default();
        let is_hidden = self.tid == UNKNOWN_THREAD;
        // Boxed: most requests do not need these futures.
        if is_hidden && !shared.is_empty() && self.may_have_two_nodes(found) {
            return Ok(Box::pin(self.nodes_at_lost_names(shared, at, found)).await);
        }

        let looked_up = previous.and_then(|lookups| lookups.name_of(ino, at));
        let cached = || shared.into_iter().rfind(|name| name.is_cached || is_hidden).map(|name| name.at);
        if let Some(from) = looked_up.or_else(cached).filter(|from| from != at) {
            Box::pin(self.restart_if_moved(from, at, found)).await?;
        }
        Ok(Vec::new())
    }

    /// Each node has its own dirty pages, pipe and socket, and for a directory its own locks and mounts.
    fn may_have_two_nodes(&self, found: &Attributes) -> bool {
        let is_read_only_file =
            || found.kind == FileKind::File && !self.mounted.fencing.open_files().is_open_for_writing(found.ino);
        found.kind == FileKind::Symlink || is_read_only_file()
    }

    async fn nodes_at_lost_names(&self, sources: Vec<SharedName>, at: &Location, found: &Attributes) -> Vec<INodeNo> {
        let mut nodes = Vec::new();
        for source in sources {
            if self.may_skip_rename(&source.at, at, found).await {
                self.inodes().and_then(found.ino, |inode| {
                    inode.shared_names().map(|names| names.keep_for_repeated_lookup(&source))
                });
                nodes.push(source.node);
            }
        }
        nodes
    }

    async fn restart_if_moved(&self, from: Location, target: &Location, found: &Attributes) -> Result<(), Errno> {
        // Some other calls, such as `inotify_add_watch`, would pass `ESTALE` on to the program.
        if !self.may_skip_rename(&from, target, found).await || !self.may_be_renaming_to(target).await {
            return Ok(());
        }

        // If the kernel had a file at the target, it ignores this error, and repeats only the lookup. That must fail
        // too, so the source stays recorded for the caller until its rename really starts again.
        let end_sharing = if self.tid == UNKNOWN_THREAD { SharedNames::clear } else { SharedNames::note_not_cached };
        self.inodes().and_then(found.ino, |inode| inode.shared_names().map(end_sharing));
        self.mounted.kernel.rename_sources().note(self.tid, Source { ino: found.ino, at: from });
        self.mounted.kernel.expect_restart(target.parent, self.proxy().has_lease());
        Err(Errno::ESTALE)
    }

    /// Whether the kernel would wrongly report success for this rename, if it has the `found` inode at both names.
    async fn may_skip_rename(&self, from: &Location, to: &Location, found: &Attributes) -> bool {
        if found.kind == FileKind::Directory {
            // For a directory in another parent, the kernel starts again by itself (see `directory_nodes`).
            return from.parent == to.parent;
        }
        found.nlink <= 1 || !self.has_both_names(from, to, found).await
    }

    /// One lookup of `from` does not show this, because the file may have returned there since it was `found` at `to`.
    /// But each rename changes the inode, so two lookups with the same `change` have seen the same names.
    async fn has_both_names(&self, from: &Location, to: &Location, found: &Attributes) -> bool {
        let mut change = found.change;
        for at in [from, to].into_iter().cycle().take(LINK_LOOKUPS_MAX) {
            let answer = self.ask(ask::lookup(at.parent, at.name.clone())).await;
            let Some(seen) = answer.ok().filter(|seen| seen.ino == found.ino) else { return false };
            if seen.change == change {
                break;
            }
            change = seen.change;
        }
        true
    }

    async fn may_be_renaming_to(&self, target: &Location) -> bool {
        let tid = self.tid;
        // The replay process only repeats renames that have happened, to raise their events.
        if self.mounted.replay.is_replay(tid) {
            return false;
        }
        // The kernel starts again only once, and the lookup of the source must not use that up.
        let name = target.name.clone();
        tokio::task::spawn_blocking(move || intent::may_be_renaming_to(tid, name.as_bytes())).await.unwrap_or(true)
    }
}
