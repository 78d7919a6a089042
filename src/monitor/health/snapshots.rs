//! The snapshots of the tree, as the metrics of a node tell them.

use super::problem::{Problem, Severity};
use super::work::value;
use crate::text::size;
use serde::Serialize;

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct SnapshotsReport {
    pub count: u64,
    pub newest: Option<String>,
    /// Since 1970.
    pub newest_seconds: Option<u64>,
    pub disk_bytes: u64,
    pub memory_bytes: u64,
    /// The names of those that no schedule has taken.
    pub manual: Vec<String>,
    pub schedules: Vec<String>,
    pub failing_schedules: Vec<String>,
}

impl SnapshotsReport {
    /// `None`: the node runs an earlier release.
    pub fn parse(metrics: &str) -> Option<SnapshotsReport> {
        let total = |part: &str| Some(value(metrics, &format!("keelfs_tree_snapshots{part}"))? as u64);
        let named = |part: &str| {
            let start = format!("keelfs_tree_snapshot_{part}{{name=\"");
            let all = metrics.lines().filter_map(move |line| line.strip_prefix(&start)?.split_once("\"} "));
            all.filter_map(|(name, value)| Some((name.to_owned(), value.parse::<u64>().ok()?)))
        };
        let (newest, newest_seconds) = named("newest_timestamp_seconds").next().unzip();
        Some(SnapshotsReport {
            count: total("")?,
            newest,
            newest_seconds,
            disk_bytes: total("_disk_bytes")?,
            memory_bytes: total("_memory_bytes")?,
            manual: named("manual_timestamp_seconds").map(|(name, _)| name).collect(),
            schedules: named("schedule_failing").map(|(name, _)| name).collect(),
            failing_schedules: named("schedule_failing")
                .filter(|(_, fails)| *fails > 0)
                .map(|(name, _)| name)
                .collect(),
        })
    }

    /// `None`: there are none.
    pub fn summary(&self) -> Option<String> {
        let count = if self.count == 1 { "1 snapshot keeps".into() } else { format!("{} snapshots keep", self.count) };
        Some(format!("{count} {}, the newest is {}", size(self.disk_bytes), self.newest.as_ref()?))
    }

    pub fn failure(&self) -> Option<Problem> {
        let what = format!("the schedule of snapshots fails: {}", self.failing_schedules.join(", "));
        (!self.failing_schedules.is_empty()).then(|| warning(what, "`keelfs snapshot schedule` gives the reason"))
    }

    /// What to say if a disk is full.
    pub fn kept_space(&self) -> Option<Problem> {
        let (bytes, names) = (size(self.disk_bytes), self.manual.join(", "));
        let what = format!("snapshots keep {bytes} of deleted data, and these are never given up: {names}");
        let advice = "see `keelfs snapshot list`, and use `keelfs snapshot delete`";
        (self.disk_bytes > 0 && !self.manual.is_empty()).then(|| warning(what, advice))
    }
}

fn warning(what: String, advice: &str) -> Problem {
    Problem { severity: Severity::Warning, node: None, what, advice: advice.into() }
}
