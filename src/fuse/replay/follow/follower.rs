//! The state of the task that lets inotify report the changes of other mounts.
//!
//! The kernel raises inotify events only for local system calls. So the task fetches the cluster's *events*, each of
//! which describes a change. For each event, it makes a *plan* of system calls that repeat, or *replay*, the change on
//! this mount. A child, the [replay process](crate::replay), makes those calls, which change nothing in the cluster.

use crate::mounted::Mounted;
use crate::replay::plan::Planner;
use crate::replay::process::ReplayProcess;
use crate::replay::restores::Restores;
use bytes::Bytes;
use keelfs_fs::{Event, Ino, LogIndex};
use std::collections::HashMap;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The time limit for a request for events, and for the queries of one plan.
pub(super) const REQUEST_TIME: Duration = Duration::from_secs(10);

/// The task that follows the cluster's events for one mount.
pub struct Follower {
    pub(super) mounted: Arc<Mounted>,
    pub(super) mount_point: PathBuf,
    /// The path of the mounted directory in the tree. The paths in events begin at that directory.
    pub(super) path_in_tree: Bytes,
    /// The last entry whose events were fetched. While it is unknown, a request only asks for the newest entry.
    pub(super) fetched_through: Option<LogIndex>,
    /// Events were missed, so all watchers must be told to look at their files again.
    pub(super) needs_rescan: bool,
    /// The replay process. `None`: it is started when it is next needed.
    pub(super) process: Option<ReplayProcess>,
    /// The runs of `keelfs restore` in progress, whose events are rewritten before they are raised.
    pub(super) restores: Restores,
    /// Postponed events. Each reports that another mount has closed an executable file which is open on this mount. The
    /// event is replayed once the file is closed here too.
    ///
    /// Neither way to replay it earlier would work. Opening the file for writing, in order to close it, would keep
    /// programs from executing it. And opening a *placeholder*, a made-up inode at the same name, would make the kernel
    /// drop the real file's name, so that the open file would appear as deleted.
    pub(super) deferred: HashMap<Ino, Event>,
    /// Where other file systems are mounted within this mount, in all namespaces. A plan needs them, because a replayed
    /// call could unmount such a file system. Reading them takes too long to do it for each event.
    pub(super) mount_points: Vec<PathBuf>,
    pub(super) mount_points_read: Instant,
}

impl Follower {
    pub(super) fn planner(&self) -> Planner<'_> {
        let deadline = Instant::now() + REQUEST_TIME;
        Planner { mounted: &self.mounted, mount_points: &self.mount_points, path_in_tree: &self.path_in_tree, deadline }
    }

    pub(super) fn warn(&self, why: &str) {
        self.mounted.warnings.warn(why, format!("inotify misses changes of other mounts: {why}"));
    }
}
