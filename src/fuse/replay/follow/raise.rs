//! Raises an event: makes the kernel tell the programs that use inotify, the *watchers*, of another mount's change.
//!
//! The kernel does that only for local system calls. So a child of the mount, the [replay process](crate::replay),
//! repeats the change as system calls, which the mount answers without changing anything. The
//! [`Planner`](crate::replay::plan::Planner) chooses the calls for each event, its *plan*. If an event could not be
//! raised, the mount later makes up for that with a *rescan*, which tells watchers to look again.
//!
//! The change has already happened, so a call such as `unlink` would fail on the present tree. The mount may therefore
//! show the replay process something else at the name: an earlier inode, nothing, or a *placeholder*, which is an inode
//! that exists only in the kernel.
//!
//! The kernel then drops the name's present inode from its cache. That can disturb programs: a file system that is
//! mounted at the name is unmounted, and an open file appears as deleted in `/proc`.

use super::execute::StepError;
use super::follower::Follower;
use crate::mount::table;
use crate::replay::plan::{NameChanges, Timing};
use crate::replay::restores::Translation;
use keelfs_fs::{Attributes, DirectoryEntry, Event, EventKind, FileKind, LogIndex, Site};
use std::time::{Duration, Instant};

/// An event is [late](Timing::Late) if it is raised more than this time after the change.
pub(super) const LATE_AFTER: Duration = Duration::from_secs(1);
/// An event gets up to three plans, because the tree may change between a plan and its steps, as during `rm -r`. The
/// last plan unlinks or moves only placeholders, and so depends less on the tree.
const ATTEMPTS: [NameChanges; 3] = [NameChanges::OnRealInodes, NameChanges::OnRealInodes, NameChanges::OnPlaceholders];

/// Watchers may have missed an event, so a rescan must follow.
pub(super) struct Missed;

impl Follower {
    /// Raise an event of the cluster.
    ///
    /// `keelfs restore` builds a tree in a hidden directory, and then moves it into place. Its events are first
    /// [translated](crate::replay::restores), so that watchers see the old entries removed and the new ones created.
    pub(super) async fn translate_and_replay(&mut self, event: &Event, timing: Timing) -> Result<(), Missed> {
        match self.restores.translate(event) {
            Translation::Nothing => Ok(()),
            Translation::Event(event) => self.replay(&event, timing).await,
            Translation::Entries(event, restored_directory) => {
                self.replay(&event, timing).await?;
                self.announce_entries(&restored_directory).await
            }
        }
    }

    /// Raise the deferred events whose files are no longer open on this mount.
    ///
    /// Only the close of an executable file is *deferred*. A close is replayed by opening the file for writing, during
    /// which nobody could execute the file. So the replay uses a placeholder instead. But that would make the real file
    /// appear as deleted to a program here that has it open.
    pub(super) async fn replay_deferred(&mut self) {
        let handles = self.mounted.files.handles();
        let closed: Vec<_> = self.deferred.extract_if(|ino, _| !handles.is_open(*ino)).collect();
        for (_, event) in closed {
            self.replay_late(&event).await;
        }
    }

    async fn replay_late(&mut self, event: &Event) {
        if let Err(Missed) = self.replay(event, Timing::Late).await {
            self.needs_rescan = true;
        }
    }

    /// Raise one event, or defer it.
    async fn replay(&mut self, event: &Event, timing: Timing) -> Result<(), Missed> {
        // No single system call repeats such an event.
        if may_replace_subtree(event) {
            return self.rescan(&event.site.path).await;
        }

        self.renew_mount_points(event, timing).await;
        if self.planner().must_defer(event).await {
            self.deferred.insert(event.ino, event.clone());
            return Ok(());
        }

        for name_changes in ATTEMPTS {
            let Ok(steps) = self.planner().plan(event, timing, name_changes).await else { return Err(Missed) };
            match self.execute(steps).await {
                Err(StepError::TreeChanged | StepError::Unanswered) => continue,
                // An event that this mount cannot raise at all counts as done, and causes no rescan.
                Ok(()) | Err(StepError::Impossible) => {
                    self.prune_deleted_inode(event);
                    return Ok(());
                }
            }
        }
        Err(Missed)
    }

    /// If the event has deleted an inode, ask the kernel to drop all former names of the inode from its cache. New
    /// kernels raise `IN_DELETE_SELF` only then.
    fn prune_deleted_inode(&self, event: &Event) {
        let deleted = event.deleted.filter(|ino| self.mounted.files.handles().is_known(*ino));
        self.mounted.kernel.notifier().prune(deleted.as_slice());
    }

    /// Read the mount points within this mount again, so that the plan can avoid unmounting one. Reading is slow, so it
    /// happens only if the list is old, and only for two kinds of events:
    ///
    /// * A late event: programs have had time to mount something on the changed name.
    /// * A close: for an executable file it is replayed on a placeholder, which would unmount whatever is mounted at
    ///   the file's name.
    async fn renew_mount_points(&mut self, event: &Event, timing: Timing) {
        let needs_mount_points = timing == Timing::Late || event.kind == EventKind::Close;
        if needs_mount_points && self.mount_points_read.elapsed() > LATE_AFTER {
            let device = self.mounted.device;
            let points = tokio::task::spawn_blocking(move || table::all_mount_points_in(device)).await;
            self.mount_points = points.unwrap_or_default();
            self.mount_points_read = Instant::now();
        }
    }

    /// Raise events as if each entry of this directory had just been created, and each file written and closed. This
    /// tells watchers what a restore has put there. Fails if the cluster does not answer.
    async fn announce_entries(&mut self, site: &Site) -> Result<(), Missed> {
        let Site { directory, path } = site;
        // The listing comes in pages. Each request continues after the cookie of the last entry so far.
        let mut cookie = 0;
        loop {
            let Ok(entries) = self.planner().entries(*directory, cookie).await else { return Err(Missed) };
            let Some(last) = entries.last() else { return Ok(()) };
            cookie = last.cookie;
            for DirectoryEntry { name, attributes, .. } in entries {
                let site = Site { directory: *directory, path: [path, &b"/"[..], name.as_bytes()].concat().into() };
                let Attributes { ino, kind: file, .. } = attributes;
                // These events come from no log entry. `Event::rescan` only supplies empty values for the other fields.
                let event = |kind| Event { kind, site: site.clone(), ino, file, ..Event::rescan(LogIndex(0)) };
                self.replay_late(&event(EventKind::Create)).await;
                if file == FileKind::File {
                    self.replay_late(&event(EventKind::Close)).await;
                }
            }
        }
    }

    /// Tell all watchers at or below the path `subtree` to look again. Fails if the cluster or the replay process does
    /// not answer.
    pub(super) async fn rescan(&mut self, subtree: &[u8]) -> Result<(), Missed> {
        let root = self.mounted.root.ino();
        let others = self.mounted.files.handles().known().into_iter().filter(|ino| *ino != root);
        for ino in [root].into_iter().chain(others) {
            let Ok(step) = self.planner().rescan(ino, subtree).await else { return Err(Missed) };
            match self.execute(Vec::from_iter(step)).await {
                Err(StepError::Unanswered) => return Err(Missed),
                // If the inode has moved meanwhile, that move has its own event.
                Ok(()) | Err(StepError::TreeChanged | StepError::Impossible) => {}
            }
        }
        Ok(())
    }
}

fn may_replace_subtree(event: &Event) -> bool {
    let is_about_root = event.site.path.is_empty();
    let may_replace_root = is_about_root && event.kind != EventKind::Attributes;
    let rescans_directory = event.kind == EventKind::Rescan && event.file == FileKind::Directory;
    may_replace_root || rescans_directory
}
