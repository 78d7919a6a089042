//! Fetches the cluster's *events*, which describe the changes of other clients, and has them *raised* as inotify events
//! on this mount, one after the other.
//!
//! To raise an event, the mount has a child, the [replay process](super), repeat the change as a system call. The mount
//! answers that call without changing anything. The [`Planner`] chooses the calls, or *steps*, for each event.
//!
//! So that a call succeeds, the process may be shown something else at a name than is there now: an earlier inode,
//! nothing, or a *placeholder*, which is an inode that exists only in the kernel. The kernel then drops the name's
//! present inode from its cache. That can disturb programs: a file system that is mounted at the name is unmounted, and
//! an open file appears as deleted in `/proc`.
//!
//! The nodes keep recent events, so a mount that is behind needs no queue. If events are missed nevertheless, there is
//! a *gap*, and the mount makes a *rescan*: each inode that the kernel knows gets an event, which tells its watchers to
//! look again.

use super::calls::NOT_THE_MOUNT;
use super::plan::{Planner, ReplayStep};
use super::process::ReplayProcess;
use super::restores::{Restores, Translation};
use crate::mount::table;
use crate::mounted::Mounted;
use bytes::Bytes;
use keelfs_fs::{Attributes, DirectoryEntry, Event, EventKind, FileKind, Ino, LogIndex, Refusal, Site};
use keelfs_proxy::{Events, Failure};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::time::sleep;

/// How long a starting mount waits to learn the index of the newest entry, before it serves programs anyway.
const START_TIME: Duration = Duration::from_secs(2);
/// The time limit for a request for events, and for the queries of one plan.
const REQUEST_TIME: Duration = Duration::from_secs(10);
/// The pause after a batch of events. The writes to a busy file gather meanwhile, and are then merged into one event.
const GATHER_TIME: Duration = Duration::from_millis(20);
/// The pause after a failed request, and after a rescan.
const RETRY_PAUSE: Duration = Duration::from_secs(1);
/// An event is *late* if it is raised more than this time after the change. Programs may have opened or mounted the
/// changed name by then, so the plan must take more care not to disturb them.
const LATE_AFTER: Duration = Duration::from_secs(1);
/// The path of the mount's root in events.
const ROOT_PATH: &[u8] = b"";

/// The task that follows the cluster's events for one mount.
pub struct Follower {
    mounted: Arc<Mounted>,
    mount_point: PathBuf,
    /// The path of the mounted directory in the tree. The paths in events begin at that directory.
    top: Bytes,
    /// The last entry whose events were fetched. `None`: unknown, so the next request only asks for the newest entry.
    through: Option<LogIndex>,
    /// Events were missed, so a rescan is due.
    has_gap: bool,
    process: Option<ReplayProcess>,
    /// The runs of `keelfs restore` in progress, whose events are rewritten before they are raised.
    restores: Restores,
    /// Events that report the close of an executable file which is open on this mount. A close is replayed by opening
    /// the file for writing, which would keep programs from executing it, so a placeholder is opened instead. That
    /// would make the open file appear as deleted, so the event waits until the file is closed here too.
    deferred: HashMap<Ino, Event>,
    /// Where other file systems are mounted within this mount, in all namespaces. A plan needs them, because a replayed
    /// call could unmount such a file system. Reading them takes too long to do it for each event.
    mount_points: Vec<PathBuf>,
    mount_points_read: Instant,
}

/// Why an event was not raised.
enum Missed {
    /// The tree has changed since the plan was made. A new plan may succeed.
    ForNow,
    /// The cluster or the process has failed.
    Unanswered,
    /// This mount cannot raise it.
    ForGood,
}

impl Follower {
    /// Call this before the mount serves programs, so that no change after their first watch is missed.
    pub async fn new(mounted: Arc<Mounted>, mount_point: PathBuf) -> Follower {
        let top = mounted.root.path.iter().flat_map(|name| [b"/", name.as_bytes()].concat()).collect();
        let mut follower = Follower {
            mounted,
            mount_point,
            top,
            through: None,
            has_gap: false,
            process: None,
            restores: Restores::default(),
            deferred: HashMap::new(),
            mount_points: Vec::new(),
            mount_points_read: Instant::now(),
        };
        // The first answer has no events. It only sets `through` to the newest entry. Without that answer, the mount
        // will start at a later entry, and so misses the events in between.
        let first_answer = follower.fetch_events(START_TIME).await;
        follower.has_gap = first_answer.is_none();
        follower
    }

    /// Raise events until the mount has `ended`.
    pub async fn run(mut self, ended: impl Future) {
        tokio::select! {
            () = self.follow() => {}
            _ = ended => {}
        }
        self.stop_process().await;
    }

    async fn follow(&mut self) {
        let mut last_answer_at = Instant::now();
        loop {
            // All fetched events have been handled. Publish that, because a `stat` of a removed directory waits for the
            // directory's last events: its reply makes the kernel end the directory's watches.
            self.mounted.replay.note_replayed(self.through);

            // To tell whether an event is late, estimate its age. It may have happened right after the last answer, and
            // have waited at the node while the mount was busy or paused.
            let waited_at_node = last_answer_at.elapsed();
            let Some(events) = self.fetch_events(REQUEST_TIME).await else {
                sleep(RETRY_PAUSE).await;
                continue;
            };
            last_answer_at = Instant::now();

            for event in merged(&events) {
                // An entry may have several events, so only the entries before this event's entry are complete.
                let previous_entry = LogIndex(event.index.0.saturating_sub(1));
                self.mounted.replay.note_replayed(Some(previous_entry));

                let is_late = waited_at_node + last_answer_at.elapsed() > LATE_AFTER;
                let is_raised = self.translate_and_replay(event, is_late).await;
                self.has_gap |= !is_raised;
            }
            self.replay_deferred().await;

            if self.has_gap {
                let is_rescanned = self.rescan(ROOT_PATH).await;
                self.has_gap = !is_rescanned;
                sleep(RETRY_PAUSE).await;
            } else if !events.is_empty() {
                sleep(GATHER_TIME).await;
            }
        }
    }

    /// Fetch the next events, except those of this mount's own session. `None`: there was no answer `within` the time,
    /// or the nodes no longer have the events.
    async fn fetch_events(&mut self, within: Duration) -> Option<Vec<Event>> {
        let proxy = &self.mounted.proxy;
        match proxy.nodes().events(&self.top, self.through, proxy.live_session(), Instant::now() + within).await {
            Ok(Ok(Events { events, through })) => {
                self.through = Some(through);
                return Some(events);
            }
            // The nodes no longer have the events. Continue from the newest entry, and make a rescan.
            Ok(Err(_gap)) => {
                self.through = None;
                self.has_gap = true;
            }
            Err(Failure::Refused(Refusal::Unsupported)) => self.warn("all nodes run earlier releases; upgrade them"),
            Err(_) => {}
        }
        None
    }

    /// Raise an event, or what replaces it if it is part of a restore. `false`: watchers may have missed it.
    async fn translate_and_replay(&mut self, event: &Event, is_late: bool) -> bool {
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

    /// Raise the deferred closes of the files that are no longer open here.
    async fn replay_deferred(&mut self) {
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

        // The list of mount points is slow to read, so renew it only if it is old, and only in two cases. Before a late
        // event, programs have had time to mount something on the changed name. And the close of an executable file is
        // replayed on a placeholder, which would unmount whatever is mounted at the file's name.
        let needs_mount_points = is_late || event.kind == EventKind::Close;
        if needs_mount_points && self.mount_points_read.elapsed() > LATE_AFTER {
            let device = self.mounted.device;
            let points = tokio::task::spawn_blocking(move || table::all_mount_points_in(device)).await;
            self.mount_points = points.unwrap_or_default();
            self.mount_points_read = Instant::now();
        }
        if self.planner().must_wait(event).await {
            self.deferred.insert(event.ino, event.clone());
            return true;
        }

        // Try three times, because the tree may change between a plan and its steps, as during `rm -r`. The last plan
        // unlinks and moves only placeholders, and no inodes of the tree. After `Missed::ForGood`, the event counts as
        // done, and makes no gap.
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
    async fn rescan(&mut self, subtree: &[u8]) -> bool {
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

    fn planner(&self) -> Planner<'_> {
        let deadline = Instant::now() + REQUEST_TIME;
        Planner { mounted: &self.mounted, mount_points: &self.mount_points, top: &self.top, deadline }
    }

    /// Have the replay process execute the steps, up to the first one that fails.
    async fn execute(&mut self, steps: Vec<ReplayStep>) -> Result<(), Missed> {
        for ReplayStep { call, names } in steps {
            // During the call, the process sees these names as they were before the change.
            self.mounted.replay.show(names);
            let result = match self.process() {
                Ok(process) => process.execute(&call).await,
                Err(why) => Err(why),
            };
            // `Ok` has the error number of the system call, or 0 for a success.
            match result {
                Ok(0) => {}
                Ok(NOT_THE_MOUNT) => {
                    self.warn("the mount is no longer at its place, or cannot see the ids of processes");
                    return Err(Missed::ForGood);
                }
                Ok(libc::EACCES | libc::EPERM | libc::EROFS) => {
                    self.warn("the mount's user may not change some files; mount as root");
                    return Err(Missed::ForGood);
                }
                // Another file system is mounted there, or the file is being executed.
                Ok(libc::EXDEV | libc::EBUSY | libc::ETXTBSY) => return Err(Missed::ForGood),
                Ok(libc::ETIMEDOUT) => return Err(Missed::Unanswered),
                Ok(_) => return Err(Missed::ForNow),
                Err(why) => {
                    self.warn(&format!("the replay process has failed, and is started again: {why}"));
                    self.stop_process().await;
                    return Err(Missed::Unanswered);
                }
            }
        }
        Ok(())
    }

    /// The replay process, which is started if there is none.
    fn process(&mut self) -> std::io::Result<&mut ReplayProcess> {
        let process = match self.process.take() {
            Some(process) => process,
            None => ReplayProcess::start(self.mounted.clone(), &self.mount_point)?,
        };
        Ok(self.process.insert(process))
    }

    async fn stop_process(&mut self) {
        if let Some(process) = self.process.take() {
            process.stop().await;
        }
    }

    fn warn(&self, why: &str) {
        self.mounted.warnings.warn(why, format!("inotify misses changes of other mounts: {why}"));
    }
}

/// The events, without the repeated writes: a write is left out if the previous event of its inode is a write at the
/// same path. One event is enough for both writes, because both have happened before the first one is replayed.
fn merged(events: &[Event]) -> impl Iterator<Item = &Event> {
    let mut last: HashMap<Ino, &Event> = HashMap::new();
    events.iter().filter(move |event| {
        let Some(before) = last.insert(event.ino, event) else { return true };
        let are_both_writes = event.kind == EventKind::Write && before.kind == EventKind::Write;
        !(are_both_writes && before.site == event.site)
    })
}
