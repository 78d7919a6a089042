//! Waits until the nodes or mounts that `keelfs cluster start` has started are ready.
//!
//! The processes are detached, and log to files. So if one ends early, or the time runs out, the error quotes the end
//! of its log.

use crate::cluster::directory::{ClusterDir, NodeConfig};
use crate::cluster::status::{mount_server, report};
use crate::console::Progress;
use crate::error::{Context, Exit, ExitError, ExitResult};
use crate::mount::points::{self, Found};
use crate::mount::probe::{self, Health};
use crate::process::children;
use keelfs_monitor::health::{NodeReport, leader};
use std::path::{Path, PathBuf};
use std::process::Child;
use std::time::{Duration, Instant};

const POLL_INTERVAL: Duration = Duration::from_millis(150);
const LOG_LINES: usize = 8;

pub(super) struct StartedProcess {
    pub(super) name: String,
    pub(super) child: Child,
    pub(super) log: PathBuf,
    /// Where the output of this start begins in the log.
    pub(super) log_from: u64,
}

/// Waits until `unready`, which describes what is still missing, returns nothing.
pub(super) fn wait_for(
    cluster: &ClusterDir,
    starting: &mut [StartedProcess],
    deadline: Instant,
    unready: impl Fn(&[NodeReport]) -> Vec<String>,
) -> ExitResult {
    let mut progress = Progress::new();
    loop {
        for process in starting.iter_mut() {
            check_running(process)?;
        }
        let waiting_for = unready(&report(cluster)?);
        if waiting_for.is_empty() {
            return Ok(());
        }
        if Instant::now() >= deadline {
            drop(progress);
            return Err(timed_out(starting, &waiting_for));
        }
        progress.show(&format!("waiting: {}", waiting_for.join(", ")));
        std::thread::sleep(POLL_INTERVAL);
    }
}

/// A node must know a leader only if a majority of the nodes is running, because otherwise there can be none.
pub(super) fn unready_nodes(nodes: &[&NodeConfig], reports: &[NodeReport]) -> Vec<String> {
    let has_leader = leader(reports).is_some();
    let mut unready = Vec::new();
    for node in nodes {
        // A node that was removed from the membership has no report, and is not waited for.
        let Some(report) = reports.iter().find(|report| report.id == node.id) else { continue };
        // A node may still name a leader that has stopped. So some node must also report that it leads.
        let knows_leader = has_leader && report.leader.is_some();
        let what = if !report.responds() {
            "does not respond"
        } else if !knows_leader && have_majority(reports) {
            "knows no leader"
        } else {
            continue;
        };
        unready.push(format!("node {} {what}", node.id));
    }
    unready
}

/// If no majority of the nodes is running, no mount can respond, so none is waited for.
pub(super) fn unready_mounts(cluster: &ClusterDir, nodes: &[&NodeConfig], reports: &[NodeReport]) -> Vec<String> {
    let mounts = nodes.iter().filter_map(|node| node.mount.as_deref());
    let responds = |path: &Path| serves_mount(cluster, path) && probe::health(path) == Health::Responds;
    let unready = mounts.filter(|path| have_majority(reports) && !responds(path));
    unready.map(|path| format!("{} does not respond", path.display())).collect()
}

fn have_majority(reports: &[NodeReport]) -> bool {
    reports.iter().filter(|report| report.pid.is_some()).count() > reports.len() / 2
}

fn check_running(started: &mut StartedProcess) -> ExitResult {
    let StartedProcess { name, child, log, log_from } = started;
    match child.try_wait().context(|| format!("cannot watch {name}"))? {
        None => Ok(()),
        Some(status) => {
            let how = status.code().map_or("was killed".into(), |code| format!("ended with exit code {code}"));
            let lines = children::last_lines(log, *log_from, LOG_LINES);
            Err(ExitError::failed(format!("{name} {how}; the end of {}:{lines}", log.display())))
        }
    }
}

fn timed_out(starting: &[StartedProcess], waiting_for: &[String]) -> ExitError {
    let quoted: String = starting
        .iter()
        .map(|started| {
            let lines = children::last_lines(&started.log, started.log_from, LOG_LINES);
            format!("\n  {}; the end of {}:{lines}", started.name, started.log.display())
        })
        .collect();
    let reasons = waiting_for.join(", ");
    ExitError::new(Exit::Unavailable, format!("the cluster was not ready in time (--timeout): {reasons}{quoted}"))
}

pub(super) fn serves_mount(cluster: &ClusterDir, path: &Path) -> bool {
    mount_server(cluster, path).is_some() && points::found(path) == Found::Ours
}
