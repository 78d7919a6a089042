//! `keelfs status`: a table of the nodes, followed by the problems of the cluster. `keelfs cluster` prints the same
//! table.
//!
//! The plain subcommand fails only if there is no majority. [`check`] has `--check` and `--wait`, [`message`] has their
//! text, and [`news`] decides when `--check --news` prints.

mod check;
mod message;
mod news;

use crate::cli::args::{RemoteArgs, StatusArgs};
use crate::cli::find;
use crate::cli::output::{Output, columns, for_stdout};
use crate::machine::cluster::status::{overview_with_mounts, restart_advice, running_cluster};
use crate::machine::console::warn;
use crate::machine::error::{Exit, ExitError, ExitResult};
use crate::machine::remote::Remote;
use crate::monitor::health::{NodeReport, Severity, WitnessReport};
use crate::net::is_revocation;
use crate::text::size;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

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
        "FREE",
    ];
    // The versions are shown only if they differ: during an upgrade, the user wants to know which nodes are done.
    let versions: BTreeSet<_> = reports.iter().filter_map(|report| report.version.as_ref()).collect();
    let with_version = versions.len() > 1;
    columns(heads, reports.iter().map(|report| row(report, with_version)).collect())
}

fn row(report: &NodeReport, with_version: bool) -> [String; 15] {
    fn or_dash(value: Option<impl ToString>) -> String {
        value.map_or("-".into(), |value| value.to_string())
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
        or_dash(report.free_bytes.map(size)),
    ]
}

/// `keelfs status`
pub async fn status(args: StatusArgs, output: Output) -> ExitResult {
    match args.wait {
        Some(limit) => check::wait(&args.remote, limit, output).await,
        None if args.check => check::check(args, output).await,
        None => show(&args.remote, output).await,
    }
}

/// Prints the reports, and fails only if there is no majority.
async fn show(args: &RemoteArgs, output: Output) -> ExitResult {
    let remote = find::cluster(args)?;
    let (overview, has_majority) = overview_with_mounts(&remote).await?;
    let reports: Vec<NodeReport> = overview.nodes.iter().map(|node| node.report.clone()).collect();
    output.show(&reports, || table(&reports))?;

    for problem in &overview.problems {
        match problem.severity {
            // The error below reports that.
            Severity::Critical if !has_majority => {}
            Severity::Critical | Severity::Warning => warn(&overview.describe(problem)),
            // A notice goes to standard output, because cron mails whatever a health probe writes to standard error.
            Severity::Notice => output.print_text(&overview.describe(problem))?,
        }
    }
    // A trial cluster has its own command to start nodes again.
    if !reports.iter().all(NodeReport::responds)
        && let Some(trial) = remote.cluster().await.ok().and_then(running_cluster)
        && let Some(advice) = restart_advice(&trial, &reports)
    {
        warn(&advice);
    }
    if !has_majority {
        return Err(no_majority(&reports));
    }

    show_awaited(&remote, output).await?;
    for (node, progress) in reports.iter().filter_map(|report| Some((report.label(), report.progress()?))) {
        output.print_text(&format!("{node} is {progress}"))?;
    }
    for report in &reports {
        if let Some(burden) = report.witness.as_ref().and_then(WitnessReport::burden) {
            output.print_text(&format!("{} is a witness, and {burden}", report.label()))?;
        }
    }
    output.print_text(&overview.summary)
}

/// Prints the delegations for which other clients wait. A program that waits for a dead holder gets only an error
/// number, so this is where its user learns the reason.
async fn show_awaited(remote: &Remote, output: Output) -> ExitResult {
    let Ok(tree) = remote.tree().await else { return Ok(()) };
    for delegation in tree.delegations().await.unwrap_or_default() {
        if let Some(path) = delegation.awaited.as_deref().map(for_stdout) {
            let session = delegation.session.0;
            output.print_text(&format!(
                "clients wait for {path}, until session {session} returns it; see `keelfs sessions`"
            ))?;
        }
    }
    Ok(())
}

fn no_majority(reports: &[NodeReport]) -> ExitError {
    // A node with a revoked certificate still answers its own machine. The other nodes have their majority, so the
    // usual advice would be wrong.
    if let Some(why) = reports.iter().filter_map(|report| report.error.as_ref()).find(|why| is_revocation(why)) {
        return ExitError::new(Exit::Unavailable, format!("no majority accepts this machine: {why}"));
    }
    let up = reports.iter().filter(|report| report.responds()).count();
    let all = reports.len();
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
        assert_eq!(
            lines[0],
            "NODE  ADDRESS         PID  ROLE    TERM  LAST LOG  APPLIED  LAG  START  STATE HASH    FREE"
        );
        assert_eq!(
            lines[1],
            "1     127.0.0.1:7701  42   leader  3     9         8        0    6      abababababab  1G"
        );
        assert_eq!(lines[2], "2     127.0.0.1:7702  -    down    -     -         -        -    -      -             -");
        let full = NodeReport { storage_full: Some(true), ..report(3, "Follower", 3) };
        let shown = table(&with_lags(vec![report(1, "Leader", 3), full]));
        assert!(shown.lines().nth(2).unwrap().ends_with("abababababab  full     1G"), "{shown}");
    }
}
