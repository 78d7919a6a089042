//! `keelfs status`: a table of the nodes, followed by the problems of the cluster. `keelfs cluster` prints the same
//! table.

mod check;
mod message;
mod mounts;
mod news;
mod turns;

use crate::cli::args::{RemoteArgs, StatusArgs};
use crate::cli::find;
use crate::cli::output::{Output, columns, for_stdout};
use keelfs_base::text::size;
use keelfs_machine::cluster::status::{overview_with_mounts, restart_advice, running_cluster};
use keelfs_machine::console::warn;
use keelfs_machine::error::{Exit, ExitError, ExitResult};
use keelfs_machine::remote::Remote;
use keelfs_monitor::health::{NodeReport, Severity, WitnessReport};
use keelfs_net::is_revocation;
use std::collections::BTreeSet;
use std::time::{Duration, UNIX_EPOCH};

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
    // During an upgrade, the user wants to know which nodes are done.
    let versions: BTreeSet<_> = reports.iter().filter_map(|report| report.version.as_ref()).collect();
    let with_version = versions.len() > 1;
    // The hash changes with each entry. So the hash of a node that has applied fewer entries would look like damage.
    let newest = reports.iter().filter_map(|report| report.applied).max();
    columns(heads, reports.iter().map(|report| row(report, with_version, report.applied == newest)).collect())
}

fn row(report: &NodeReport, with_version: bool, with_hash: bool) -> [String; 15] {
    fn or_dash(value: Option<impl ToString>) -> String {
        value.map_or("-".into(), |value| value.to_string())
    }
    let scrubbed = report.scrub_ended_seconds.map(|seconds| UNIX_EPOCH + Duration::from_secs(seconds));
    let hash = report.state_hash.as_ref().filter(|_| with_hash).map(|hash| hash.chars().take(12).collect::<String>());
    let mount = match &report.mount_failure {
        Some(_) => "missing".into(),
        None => or_dash(report.mount.as_ref().map(|path| path.display())),
    };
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
        if report.storage_full == Some(true) { "full".into() } else { "-".into() },
        if with_version { or_dash(report.version.as_ref()) } else { "-".into() },
        mount,
        or_dash(scrubbed.map(humantime::format_rfc3339_seconds)),
        or_dash(report.free_bytes.map(size)),
    ]
}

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
            // The error at the end of this subcommand says the same.
            Severity::Critical if !has_majority => {}
            Severity::Critical | Severity::Warning => warn(&overview.describe(problem)),
            // cron mails what a health probe prints on standard error. A notice must cause no such mail.
            Severity::Notice => output.print_text(&overview.describe(problem))?,
        }
    }
    if !reports.iter().all(NodeReport::responds)
        && let Some(trial) = remote.cluster().await.ok().and_then(running_cluster)
        && let Some(advice) = restart_advice(&trial, &reports)
    {
        warn(&advice);
    }
    if !has_majority {
        return Err(no_majority(&reports));
    }

    show_awaited_delegations(&remote, output).await?;
    turns::show(&remote, &reports, output).await?;
    for report in &reports {
        if let Some(progress) = report.progress() {
            output.print_text(&format!("{} is {progress}", report.label()))?;
        }
    }
    for report in &reports {
        if let Some(kept_data) = report.witness.as_ref().and_then(WitnessReport::burden) {
            output.print_text(&format!("{} is a witness, and {kept_data}", report.label()))?;
        }
    }
    output.print_text(&overview.summary)
}

/// If a borrower dies, programs on other mounts wait for its files, and get at most an error number. This output tells
/// their user the reason.
async fn show_awaited_delegations(remote: &Remote, output: Output) -> ExitResult {
    // This output is only a hint, so a failure is ignored.
    let Ok(tree) = remote.tree().await else { return Ok(()) };
    for delegation in tree.ask(keelfs_proxy::ask::delegations()).await.unwrap_or_default() {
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
    // If this machine's certificate is revoked, only its own node still answers. The other nodes may well have a
    // majority, so the usual advice to recover the cluster would be wrong.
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
    use keelfs_monitor::health::samples::{down, report};
    use keelfs_monitor::health::with_lags;

    #[test]
    fn only_hashes_of_the_same_entry_are_shown() {
        let other = |id, applied, hash: &str| NodeReport {
            applied: Some(applied),
            state_hash: Some(hash.into()),
            ..report(id, "Follower", 3)
        };
        let shown = table(&[report(1, "Leader", 3), other(2, 7, "earlier"), other(3, 8, "damaged")]);
        assert!(shown.contains("abab") && shown.contains("damaged") && !shown.contains("earlier"), "{shown}");
    }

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
