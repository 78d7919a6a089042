//! Raises an event: makes the kernel tell the programs that use inotify, the *watchers*, of another mount's change.
//!
//! The kernel does that only for local system calls. So a child of the mount, the [replay process](crate::replay),
//! repeats the change as system calls, which the mount answers without changing anything. The
//! [`Planner`](crate::replay::plan::Planner) chooses the calls for each event, its *plan*. If an event could not be
//! raised, the mount records a *gap*. It later makes up for that with a *rescan*, which tells watchers to look again.
//!
//! So that a call succeeds, the replay process may be shown something else at a name than is there now: an earlier
//! inode, nothing, or a *placeholder*, which is an inode that exists only in the kernel. The kernel then drops the
//! name's present inode from its cache. That can disturb programs: a file system that is mounted at the name is
//! unmounted, and an open file appears as deleted in `/proc`.

use super::execute::Missed;
use super::follower::Follower;
use crate::mount::table;
use crate::replay::restores::Translation;
use keelfs_fs::{Attributes, DirectoryEntry, Event, EventKind, FileKind, LogIndex, Site};
use std::time::{Duration, Instant};

/// An event is *late* if it is raised more than this time after the change. Programs may have opened or mounted the
/// changed name by then, so the plan must take more care not to disturb them.
pub(super) const LATE_AFTER: Duration = Duration::from_secs(1);

impl Follower {
    /// Raise an event. `false`: watchers may have missed it.
    ///
    /// `keelfs restore` builds a tree in a hidden directory, and then moves it into place. Its events are first
    /// [translated](crate::replay::restores), so that watchers see the old entries removed and the new ones created.
    pub(super) async fn translate_and_replay(&mut self, event: &Event, is_late: bool) -> bool {
        match self.restores.translate(event) {
            Translation::Nothing => true,
            Translation::Event(event) => self.replay(&event, is_late).await,
            // A restore has filled this directory, so the event is followed by events for the directory's entries.
            Translation::Entries(event, directory) => {
                let is_raised = self.replay(&event, is_late).await;
                if is_raised { self.announce_entries(&directory).await } else { false }
            }
        }
    }

    /// Raise the deferred events whose files are no longer open on this mount.
    ///
    /// The close of an executable file is replayed on a placeholder, because nobody could execute the real file while
    /// it is open for writing. That would disturb a program here that has the file open, so the event is *deferred*.
    pub(super) async fn replay_deferred(&mut self) {
        let handles = self.mounted.files.handles();
        let closed: Vec<_> = self.deferred.extract_if(|ino, _| !handles.is_open(*ino)).collect();
        for (_, event) in closed {
            self.replay_late(&event).await;
        }
    }

    /// Raise an event that counts as late, and record a gap if that fails.
    async fn replay_late(&mut self, event: &Event) {
        let is_late = true;
        let is_raised = self.replay(event, is_late).await;
        self.has_gap |= !is_raised;
    }

    /// Raise one event. `false`: watchers may have missed it.
    async fn replay(&mut self, event: &Event, is_late: bool) -> bool {
        // An event that may have replaced a whole subtree cannot be repeated as one system call. At the mount's root,
        // which has the empty path, every event counts as such, except a change of the root's attributes.
        let replaces_root = event.site.path.is_empty() && event.kind != EventKind::Attributes;
        let rescans_directory = event.kind == EventKind::Rescan && event.file == FileKind::Directory;
        if replaces_root || rescans_directory {
            return self.rescan(&event.site.path).await;
        }

        self.renew_mount_points(event, is_late).await;
        if self.planner().must_wait(event).await {
            self.deferred.insert(event.ino, event.clone());
            return true;
        }

        // Try three times, because the tree may change between a plan and its steps, as during `rm -r`. To depend less
        // on the tree, the last plan unlinks and moves only placeholders. The third kind of failure, `Missed::ForGood`,
        // means that this mount cannot raise the event at all. The event then counts as done, and makes no gap.
        for is_last_try in [false, false, true] {
            let Ok(steps) = self.planner().plan(event, is_late, is_last_try).await else { return false };
            let executed = self.execute(steps).await;
            let should_retry = matches!(executed, Err(Missed::ForNow | Missed::Unanswered));
            if !should_retry {
                // If the event has deleted an inode, new kernels raise `IN_DELETE_SELF` only when they have dropped all
                // former names of the inode from their cache. So ask the kernel to drop them.
                let deleted = event.deleted.filter(|ino| self.mounted.files.handles().is_known(*ino));
                self.mounted.kernel.notifier().prune(deleted.as_slice());
                return true;
            }
        }
        false
    }

    /// The list of mount points is slow to read, so renew it only if it is old, and only in two cases. Before a late
    /// event, programs have had time to mount something on the changed name. And the close of an executable file is
    /// replayed on a placeholder, which would unmount whatever is mounted at the file's name.
    async fn renew_mount_points(&mut self, event: &Event, is_late: bool) {
        let needs_mount_points = is_late || event.kind == EventKind::Close;
        if needs_mount_points && self.mount_points_read.elapsed() > LATE_AFTER {
            let device = self.mounted.device;
            let points = tokio::task::spawn_blocking(move || table::all_mount_points_in(device)).await;
            self.mount_points = points.unwrap_or_default();
            self.mount_points_read = Instant::now();
        }
    }

    /// Raise events as if each entry of this directory had just been created, and each file written and closed. This
    /// tells watchers what a restore has put there. `false`: the cluster has not answered.
    async fn announce_entries(&mut self, site: &Site) -> bool {
        let Site { directory, path } = site;
        // The listing comes in pages. Each request continues after the cookie of the last entry so far.
        let mut cookie = 0;
        loop {
            let Ok(entries) = self.planner().entries(*directory, cookie).await else { return false };
            let Some(last) = entries.last() else { return true };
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

    /// Tell all watchers at or below the path `subtree` to look again. `false`: the cluster has not answered.
    pub(super) async fn rescan(&mut self, subtree: &[u8]) -> bool {
        let root = self.mounted.root.ino();
        let others = self.mounted.files.handles().known().into_iter().filter(|ino| *ino != root);
        for ino in [root].into_iter().chain(others) {
            let Ok(step) = self.planner().rescan(ino, subtree).await else { return false };
            // Only a missing answer fails the rescan. If the step fails because the inode has moved meanwhile, that
            // move has its own event.
            let executed = self.execute(Vec::from_iter(step)).await;
            if let Err(Missed::Unanswered) = executed {
                return false;
            }
        }
        true
    }
}
