//! The nightly backups, as the metrics of a node tell them.

use super::losses::SECONDS_MAX;
use super::problem::Problem;
use super::series::{flagged, labelled};
use crate::{label, names};
use serde::Serialize;
use std::time::{Duration, UNIX_EPOCH};

#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackupsReport {
    /// The machines whose last backup has failed.
    pub failed: Vec<String>,
    /// The machines for which no backup was reported in time.
    pub overdue: Vec<String>,
    /// The time of the last good backup of any machine, in seconds since 1970.
    newest_seconds: Option<u64>,
}

impl BackupsReport {
    /// `None`: the node runs an earlier release, or the text is empty, as for a client with a scoped certificate.
    pub(super) fn parse(metrics: &str) -> Option<BackupsReport> {
        // If no machine makes backups, the metric has no values, but is still declared.
        if !metrics.contains(&format!("# TYPE {} ", names::BACKUP_FAILED)) {
            return None;
        }
        let times =
            labelled(metrics, names::BACKUP_TIMESTAMP_SECONDS, label::MACHINE).into_iter().map(|(_, seconds)| seconds);
        Some(BackupsReport {
            failed: flagged(metrics, names::BACKUP_FAILED, label::MACHINE),
            overdue: flagged(metrics, names::BACKUP_OVERDUE, label::MACHINE),
            // 0 means that a machine has no backup. A time beyond `SECONDS_MAX` could not be printed.
            newest_seconds: times.filter(|seconds| (1..SECONDS_MAX as u64).contains(seconds)).max(),
        })
    }

    pub(super) fn summary(&self) -> String {
        let Some(seconds) = self.newest_seconds else { return "no nightly backup".into() };
        format!("last backup {}", humantime::format_rfc3339_seconds(UNIX_EPOCH + Duration::from_secs(seconds)))
    }

    pub(super) fn problems(&self) -> Vec<Problem> {
        let failed = self.failed.iter().map(|machine| warning(machine, "the last nightly backup has failed"));
        let overdue = self.overdue.iter().filter(|machine| !self.failed.contains(machine));
        failed.chain(overdue.map(|machine| warning(machine, "no nightly backup was reported in time"))).collect()
    }
}

fn warning(machine: &str, what: &str) -> Problem {
    let advice = format!(
        "run `keelfs nightly run` there, which gives the reason if it fails, and then `keelfs doctor`. If that machine \
         makes no more backups, run `keelfs nightly off --machine {machine}`"
    );
    Problem::warning("backup-fails", format!("on {machine}, {what}"), advice)
}
