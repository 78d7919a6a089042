//! The state of the task that follows the cluster's events for one mount.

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

pub struct Follower {
    pub(super) mounted: Arc<Mounted>,
    pub(super) mount_point: PathBuf,
    /// The paths in events begin at the mounted directory, which has this path.
    pub(super) path_in_tree: Bytes,
    /// The last entry whose events were fetched. While it is unknown, a request only asks for the newest entry.
    pub(super) fetched_through: Option<LogIndex>,
    pub(super) needs_rescan: bool,
    /// `None`: the process is started when it is next needed.
    pub(super) process: Option<ReplayProcess>,
    pub(super) restores: Restores,
    /// The closes of executable files that are open on this mount. Each is replayed once its file is closed here too.
    pub(super) deferred: HashMap<Ino, Event>,
    /// Where other file systems are mounted within this mount, in all namespaces. Reading them takes too long to do it
    /// for each event.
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
