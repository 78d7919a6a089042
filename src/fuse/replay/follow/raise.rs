//! Raises an event, by the plans that the [`Planner`](crate::replay::plan::Planner) makes.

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

    /// New kernels raise `IN_DELETE_SELF` only when they drop all former names of the inode from their cache.
    fn prune_deleted_inode(&self, event: &Event) {
        let deleted = event.deleted.filter(|ino| self.mounted.files.handles().is_known(*ino));
        self.mounted.kernel.notifier().prune(deleted.as_slice());
    }

    /// Reading the mount points is slow, so it happens only for two kinds of events. After a late event, programs have
    /// had time to mount something on the changed name. And the close of an executable file is replayed on a
    /// placeholder, which would unmount whatever is at the file's name.
    async fn renew_mount_points(&mut self, event: &Event, timing: Timing) {
        let needs_mount_points = timing == Timing::Late || event.kind == EventKind::Close;
        if needs_mount_points && self.mount_points_read.elapsed() > LATE_AFTER {
            let device = self.mounted.device;
            let points = tokio::task::spawn_blocking(move || table::all_mount_points_in(device)).await;
            self.mount_points = points.unwrap_or_default();
            self.mount_points_read = Instant::now();
        }
    }

    /// Raise events as if each entry of this directory had just been created, and each file written and closed.
    async fn announce_entries(&mut self, site: &Site) -> Result<(), Missed> {
        let Site { directory, path } = site;
        let mut cookie = 0;
        loop {
            let Ok(entries) = self.planner().entries(*directory, cookie).await else { return Err(Missed) };
            let Some(last) = entries.last() else { return Ok(()) };
            cookie = last.cookie;
            for DirectoryEntry { name, attributes, .. } in entries {
                let site = Site { directory: *directory, path: [path, &b"/"[..], name.as_bytes()].concat().into() };
                let Attributes { ino, kind: file, .. } = attributes;
                // `Event::rescan` only supplies empty values for the other fields.
                let event = |kind| Event { kind, site: site.clone(), ino, file, ..Event::rescan(LogIndex(0)) };
                self.replay_late(&event(EventKind::Create)).await;
                if file == FileKind::File {
                    self.replay_late(&event(EventKind::Close)).await;
                }
            }
        }
    }

    /// Tell all watchers at or below the path `subtree` to look again.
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
