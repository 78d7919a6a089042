//! `keelfs status`, and how a table of nodes looks.

use crate::cli::args::RemoteArgs;
use crate::cli::find;
use crate::cli::output::{Output, columns, for_stdout};
use crate::machine::cluster::status::{restart_advice, running_cluster};
use crate::machine::console::warn;
use crate::machine::error::{Exit, ExitError, ExitResult};
use crate::machine::remote::Remote;
use crate::monitor::health::{
    NodeReport, Severity, WitnessReport, clients, damage, leader, of_backups, of_clocks, of_losses, of_nodes,
    of_snapshots, setup, summary,
};
use crate::net::is_revocation;
use crate::timing::MAJORITY_TIMEOUT;
use std::collections::BTreeSet;
use std::time::{Duration, Instant, UNIX_EPOCH};

/// How long the leader may take to list the mounts.
const ACTIVITY_TIMEOUT: Duration = Duration::from_secs(2);

/// Format the reports as a table. Columns without values are left out.
pub fn table(reports: &[NodeReport]) -> String {
    let heads = [
        "NODE",
        "ADDRESS",
        "PID",
        "ROLE",
        "TERM",
        "LAST LOG",
        "APPLIED",
        "LAG",
        "START",
        "STATE HASH",
        "STORAGE",
        "VERSION",
        "MOUNT",
        "SCRUBBED",
    ];
    // During an upgrade, one wants to know which nodes are done.
    let versions: BTreeSet<_> = reports.iter().filter_map(|report| report.version.as_ref()).collect();
    columns(heads, reports.iter().map(|report| row(report, versions.len() > 1)).collect())
}

fn row(report: &NodeReport, with_version: bool) -> [String; 14] {
    fn or_dash(value: Option<impl ToString>) -> String {
        value.map_or("-".into(), |v| v.to_string())
    }
    let scrubbed = report.scrub_ended_seconds.map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds));
    let hash = report.state_hash.as_ref().map(|hash| hash.chars().take(12).collect::<String>());
    [
        report.id.to_string(),
        report.host.clone(),
        or_dash(report.pid),
        report.role_and_kind(),
        or_dash(report.term),
        or_dash(report.last_log),
        or_dash(report.applied),
        or_dash(report.lag),
        or_dash(report.incarnation),
        or_dash(hash),
        or_dash(report.storage_full.filter(|full| *full).map(|_| "full")),
        or_dash(report.version.as_ref().filter(|_| with_version)),
        if report.mount_failure.is_some() {
            "missing".into()
        } else {
            or_dash(report.mount.as_ref().map(|path| path.display()))
        },
        or_dash(scrubbed.map(humantime::format_rfc3339_seconds)),
    ]
}

/// `keelfs status`, the health probe. It prints the reports, and fails if there is no majority.
pub async fn status(args: RemoteArgs, output: Output) -> ExitResult {
    let remote = find::cluster(&args)?;
    let mut roster = remote.roster().await?;
    // A leader that has lost its majority may not have noticed, so the roles alone are not enough.
    let (mut reports, majority) = tokio::join!(remote.reports(&roster), remote.has_majority(MAJORITY_TIMEOUT));
    if majority {
        // An election may have ended meanwhile.
        roster = remote.roster().await?;
        if leader(&reports).is_none() {
            reports = remote.reports(&roster).await;
        }
    }
    output.show(&reports, || table(&reports))?;
    let mut problems = of_nodes(&reports, &roster);
    // The table shows the notices. Without a majority no member can be removed, but a full node may be the cause.
    let responds = |node| reports.iter().any(|report| Some(report.id) == node && report.responds());
    problems.retain(|problem| problem.severity != Severity::Notice && (majority || responds(problem.node)));
    problems.extend(reports.iter().flat_map(damage));
    problems.extend([setup(&reports), of_snapshots(&reports), of_losses(&reports), of_clocks(&reports)].concat());
    problems.extend(of_backups(&reports));
    if let Some(leader) = reports.iter().find(|report| Some(report.id) == leader(&reports)) {
        let activity = remote.client().activity_of(leader.id, leader.address, Instant::now() + ACTIVITY_TIMEOUT).await;
        problems.extend(clients::old_mounts(&clients::clients(&activity.unwrap_or_default()), &reports));
    }
    for problem in problems {
        warn(&problem.with_label(|id| reports.iter().find(|report| report.id == id).map(NodeReport::label)));
    }
    if !reports.iter().all(NodeReport::responds)
        && let Some(trial) = remote.cluster().await.ok().and_then(running_cluster)
        && let Some(advice) = restart_advice(&trial, &reports)
    {
        warn(&advice);
    }
    if !majority {
        return Err(no_majority(&reports));
    }
    warn_of_awaited(&remote).await;
    for (node, progress) in reports.iter().filter_map(|report| Some((report.label(), report.progress()?))) {
        output.print_text(&format!("{node} is {progress}"))?;
    }
    for report in &reports {
        if let Some(burden) = report.witness.as_ref().and_then(WitnessReport::burden) {
            output.print_text(&format!("{} is a witness, and {burden}", report.label()))?;
        }
    }
    output.print_text(&summary(&reports, &roster))
}

/// A program that waits for a dead holder gets only an error number.
async fn warn_of_awaited(remote: &Remote) {
    let Ok(tree) = remote.tree().await else { return };
    for lent in tree.delegations().await.unwrap_or_default() {
        if let Some(path) = lent.awaited.as_deref().map(for_stdout) {
            warn(&format!(
                "clients wait for {path}, until session {} returns it; see `keelfs sessions`",
                lent.session.0
            ));
        }
    }
}

fn no_majority(reports: &[NodeReport]) -> ExitError {
    // A revoked node still answers its own machine. The others have their majority.
    if let Some(why) = reports.iter().filter_map(|report| report.error.as_ref()).find(|why| is_revocation(why)) {
        return ExitError::new(Exit::Unavailable, format!("no majority accepts this machine: {why}"));
    }
    let (up, all) = (reports.iter().filter(|report| report.responds()).count(), reports.len());
    ExitError::new(
        Exit::Unavailable,
        format!(
            "no majority ({up} of {all} nodes respond): files can be read and changed only while more than half of the nodes \
             run, reach one another, and have caught up; if a majority is lost for good, see `keelfs recover --help`"
        ),
    )
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::monitor::health::tests::{down, report};
    use crate::monitor::health::with_lags;

    #[test]
    fn a_table_leaves_out_columns_without_values() {
        let shown = table(&with_lags(vec![report(1, "Leader", 3), down(2)]));
        let lines: Vec<_> = shown.lines().collect();
        assert_eq!(lines[0], "NODE  ADDRESS         PID  ROLE    TERM  LAST LOG  APPLIED  LAG  START  STATE HASH");
        assert_eq!(lines[1], "1     127.0.0.1:7701  42   leader  3     9         8        0    6      abababababab");
        assert_eq!(lines[2], "2     127.0.0.1:7702  -    down    -     -         -        -    -      -");
        let full = NodeReport { storage_full: Some(true), ..report(3, "Follower", 3) };
        let shown = table(&with_lags(vec![report(1, "Leader", 3), full]));
        assert!(shown.lines().nth(2).unwrap().ends_with("abababababab  full"), "{shown}");
    }
}
