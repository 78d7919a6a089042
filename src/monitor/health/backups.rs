//! The nightly backups, as the metrics of a node tell them.

use super::problem::{Problem, Severity};
use serde::Serialize;

/// The machines whose nightly backup needs attention.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
pub struct BackupsReport {
    pub failed: Vec<String>,
    pub overdue: Vec<String>,
}

impl BackupsReport {
    /// `None`: the node runs an earlier release, or the key of this client is limited.
    pub(super) fn parse(metrics: &str) -> Option<BackupsReport> {
        let machines = |state: &str| {
            let start = format!("keelfs_backup_{state}{{machine=\"");
            let found = metrics.lines().filter_map(|line| line.strip_prefix(&start)?.strip_suffix("\"} 1"));
            found.map(String::from).collect()
        };
        let is_known = metrics.contains("# TYPE keelfs_backup_failed ");
        is_known.then(|| BackupsReport { failed: machines("failed"), overdue: machines("overdue") })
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
    Problem { severity: Severity::Warning, node: None, what: format!("on {machine}, {what}"), advice }
}
