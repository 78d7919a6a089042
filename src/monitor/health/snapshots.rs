//! The snapshots of the tree, as the metrics of a node tell them, and their problems.
//!
//! A user takes a *manual* snapshot, or a *schedule* takes snapshots at intervals. Snapshots keep the data of deleted
//! files on disk. So when space runs short, the cluster deletes scheduled snapshots *early*. It never deletes manual
//! snapshots, and it *spares* the newest snapshot of each schedule.

use super::problem::{NOTICE_TIME, Problem};
use super::series::{labelled, number};
use crate::limits::BODY_BYTES_MAX;
use crate::monitor::{label, names};
use crate::text::size;
use serde::Serialize;
use std::collections::BTreeMap;
use std::time::{Duration, SystemTime, UNIX_EPOCH};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SnapshotsReport {
    pub count: u64,
    /// The name of the newest snapshot.
    pub newest: Option<String>,
    /// When the newest snapshot was taken, since 1970.
    pub newest_seconds: Option<u64>,
    /// The data that only snapshots still have.
    pub disk_bytes: u64,
    pub memory_bytes: u64,
    /// The names of the snapshots that no schedule has taken.
    pub manual: Vec<String>,
    pub schedules: Vec<String>,
    pub failing_schedules: Vec<String>,
    /// For the newest snapshot of each schedule, by the snapshot's name: the data in it that the live tree no longer
    /// has.
    spared_bytes: BTreeMap<String, u64>,
    early_deletion: Option<EarlyDeletion>,
}

/// The last time that scheduled snapshots were deleted to make room.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
struct EarlyDeletion {
    /// What was full: `disks`, `memory`, or the `count` of snapshots.
    full: String,
    /// Since 1970.
    seconds: u64,
}

impl SnapshotsReport {
    /// `None`: the node runs an earlier release.
    pub fn parse(metrics: &str) -> Option<SnapshotsReport> {
        let by_name = |metric| labelled(metrics, metric, label::NAME).into_iter();
        let (newest, newest_seconds) = by_name(names::TREE_SNAPSHOT_NEWEST_TIMESTAMP_SECONDS).next().unzip();
        // This metric has a series for every schedule: 1 if it fails, and 0 otherwise.
        let schedules = by_name(names::TREE_SNAPSHOT_SCHEDULE_FAILING);
        let failing_schedules = schedules.clone().filter(|(_, fails)| *fails > 0);
        let early_deletions = labelled(metrics, names::TREE_SNAPSHOT_EARLY_DELETION_TIMESTAMP_SECONDS, label::FULL);
        Some(SnapshotsReport {
            count: number(metrics, names::TREE_SNAPSHOTS)?,
            newest,
            newest_seconds,
            disk_bytes: number(metrics, names::TREE_SNAPSHOTS_DISK_BYTES)?,
            memory_bytes: number(metrics, names::TREE_SNAPSHOTS_MEMORY_BYTES)?,
            manual: by_name(names::TREE_SNAPSHOT_MANUAL_TIMESTAMP_SECONDS).map(|(name, _)| name).collect(),
            schedules: schedules.map(|(name, _)| name).collect(),
            failing_schedules: failing_schedules.map(|(name, _)| name).collect(),
            spared_bytes: by_name(names::TREE_SNAPSHOT_SPARED_BYTES).collect(),
            early_deletion: early_deletions.into_iter().next().map(|(full, seconds)| EarlyDeletion { full, seconds }),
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

    /// A warning that snapshots keep space that the cluster will not free by itself. The caller shows the warning only
    /// if a disk is short of space. It names the spared snapshots with their sizes. Manual snapshots are only
    /// mentioned, because the metrics do not give their sizes.
    pub fn kept_space(&self) -> Option<Problem> {
        // Freeing less than the body of one large write would not help.
        let is_much = |bytes: u64| bytes >= BODY_BYTES_MAX as u64;
        let spared = self.spared_bytes.iter().filter(|(_, bytes)| is_much(**bytes));
        let mut staying: Vec<_> = spared.map(|(name, bytes)| format!("{name} with {}", size(*bytes))).collect();
        if !self.manual.is_empty() {
            staying.push("any manual snapshot".into());
        }
        if !is_much(self.disk_bytes) || staying.is_empty() {
            return None;
        }
        let bytes = size(self.disk_bytes);
        let what =
            format!("snapshots keep {bytes} of deleted data, and the cluster never gives up {}", staying.join(", or "));
        let advice = "if deleting files frees too little, find a snapshot with a large DISK in `keelfs snapshot list`. \
                      Copy what you need from it to another disk, and delete it. Then look at the list again: an older \
                      snapshot may have the same data";
        Some(Problem::warning("snapshots-keep-space", what, advice))
    }

    /// `None`: no snapshot was deleted early, or that is long ago.
    pub(super) fn early_deletion(&self, now: SystemTime) -> Option<Problem> {
        let EarlyDeletion { full, seconds } = self.early_deletion.as_ref()?;
        let time = UNIX_EPOCH.checked_add(Duration::from_secs(*seconds))?;
        // If a wrong clock has dated the deletion, `time` may be far in the future. The report must not last until
        // then, so a time far ahead is ignored like one long ago.
        let distance = now.duration_since(time).unwrap_or_else(|ahead| ahead.duration());
        if distance >= NOTICE_TIME {
            return None;
        }
        let (why, remedy) = match full.as_str() {
            "disks" => ("the disks were full", "free more space"),
            "memory" => ("the snapshots had reached their limit of memory", "raise it with `keelfs snapshot limit`"),
            _ => ("there were too many snapshots", "delete manual snapshots"),
        };
        let time = humantime::format_rfc3339_seconds(time);
        let what = format!("at {time}, older scheduled snapshots were deleted early, because {why}");
        let advice = format!("`keelfs snapshot list` shows what is left; to keep more, {remedy}");
        Some(Problem::notice("snapshots-deleted-early", what, advice))
    }
}
