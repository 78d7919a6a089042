//! The snapshots of the tree, as the metrics of a node tell them, and their problems.
//!
//! Snapshots keep the data of deleted files on disk, and the cluster deletes none of them to make room.

use super::problem::Problem;
use super::series::{labelled, number};
use crate::{label, names};
use keelfs_base::limits::BODY_BYTES_MAX;
use keelfs_base::text::size;
use serde::Serialize;
use std::cmp::Reverse;
use std::collections::BTreeMap;

/// The most snapshots that a warning names.
const NAMED_MAX: usize = 3;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SnapshotsReport {
    pub count: u64,
    pub newest: Option<String>,
    /// Since 1970.
    pub newest_seconds: Option<u64>,
    /// The data that only snapshots still have.
    pub disk_bytes: u64,
    pub memory_bytes: u64,
    /// The names of the snapshots that no schedule has taken.
    pub manual: Vec<String>,
    pub schedules: Vec<String>,
    pub failing_schedules: Vec<String>,
    /// The parts of `disk_bytes`, by the name of the newest snapshot that has the data.
    disk_bytes_by_name: BTreeMap<String, u64>,
}

impl SnapshotsReport {
    /// `None`: the node runs an earlier release.
    pub fn parse(metrics: &str) -> Option<SnapshotsReport> {
        let by_name = |metric| labelled(metrics, metric, label::NAME).into_iter();
        let (newest, newest_seconds) = by_name(names::TREE_SNAPSHOT_NEWEST_TIMESTAMP_SECONDS).next().unzip();
        // This metric has a series for every schedule: 1 if it fails, and 0 otherwise.
        let schedules = by_name(names::TREE_SNAPSHOT_SCHEDULE_FAILING);
        let failing_schedules = schedules.clone().filter(|(_, fails)| *fails > 0);
        Some(SnapshotsReport {
            count: number(metrics, names::TREE_SNAPSHOTS)?,
            newest,
            newest_seconds,
            disk_bytes: number(metrics, names::TREE_SNAPSHOTS_DISK_BYTES)?,
            memory_bytes: number(metrics, names::TREE_SNAPSHOTS_MEMORY_BYTES)?,
            manual: by_name(names::TREE_SNAPSHOT_MANUAL_TIMESTAMP_SECONDS).map(|(name, _)| name).collect(),
            schedules: schedules.map(|(name, _)| name).collect(),
            failing_schedules: failing_schedules.map(|(name, _)| name).collect(),
            disk_bytes_by_name: by_name(names::TREE_SNAPSHOT_DISK_BYTES).collect(),
        })
    }

    /// `None`: there is no snapshot.
    pub fn summary(&self) -> Option<String> {
        let count = if self.count == 1 { "1 snapshot keeps".into() } else { format!("{} snapshots keep", self.count) };
        Some(format!("{count} {}, the newest is {}", size(self.disk_bytes), self.newest.as_ref()?))
    }

    pub fn failure(&self) -> Option<Problem> {
        let what = format!("the schedule of snapshots fails: {}", self.failing_schedules.join(", "));
        let advice = "`keelfs snapshot schedule` gives the reason";
        (!self.failing_schedules.is_empty()).then(|| Problem::warning("schedule-fails", what, advice))
    }

    /// The caller shows this warning only if a disk is short of space.
    pub fn kept_space(&self) -> Option<Problem> {
        // Freeing less than the body of one large write would not help.
        let is_much = |bytes: u64| bytes >= BODY_BYTES_MAX as u64;
        if !is_much(self.disk_bytes) {
            return None;
        }
        let mut large: Vec<_> = self.disk_bytes_by_name.iter().filter(|(_, bytes)| is_much(**bytes)).collect();
        large.sort_by_key(|(_, bytes)| Reverse(**bytes));
        let mut what = format!("snapshots keep {} of deleted data", size(self.disk_bytes));
        for (name, bytes) in large.into_iter().take(NAMED_MAX) {
            what += &format!(", {} of it in {name}", size(*bytes));
        }
        let advice = "if deleting files frees too little, find a snapshot with a large DISK in `keelfs snapshot list`. \
                      Copy what you need from it to another disk, and delete it. Then look at the list again: an older \
                      snapshot may have the same data";
        Some(Problem::warning("snapshots-keep-space", what, advice))
    }
}
