//! The lines of `keelfs status` about [turns](turn): a reboot that waits should surprise nobody.

use crate::cli::output::{Output, for_stdout};
use futures_util::future::join_all;
use keelfs_base::timing::MAJORITY_TIMEOUT_LONG;
use keelfs_machine::error::ExitResult;
use keelfs_machine::remote::Remote;
use keelfs_machine::turn;
use keelfs_machine::turn::services::{Fault, faults_of};
use keelfs_monitor::health::NodeReport;
use keelfs_monitor::intent::Intent;
use tokio::time::timeout;

pub async fn show(remote: &Remote, reports: &[NodeReport], output: Output) -> ExitResult {
    // The JSON has only the reports, so a probe need not make each node ask its systemd.
    if output.json {
        return Ok(());
    }
    let asked = join_all(reports.iter().map(|report| faults_of_programs(remote, report)));
    let (intents, faults) = tokio::join!(turn::open_intents(remote), asked);
    // This output is only a hint, so a failure is ignored.
    let intents = intents.unwrap_or_default();
    let intents: Vec<Intent> = intents.into_iter().map(|(_, intent)| intent).collect();
    // The younger intents that ask for the turn will give up.
    let oldest_turn = intents.iter().find(|intent| matches!(intent, Intent::Turn(_)));
    for (report, faults) in reports.iter().zip(faults) {
        let machine = format!("the machine of {}", report.label());
        if faults.is_none() {
            output.print_text(&format!("{machine} has not told in time whether its services work"))?;
        }
        for fault in faults.unwrap_or_default() {
            output.print_text(&for_stdout(format!("reboots wait, because {machine} {fault}").as_bytes()))?;
        }
        if oldest_turn == Some(&Intent::Turn(report.id)) {
            output.print_text(&format!("{machine} has the turn"))?;
        } else if intents.contains(&Intent::Waiting(report.id)) {
            output.print_text(&format!("{machine} waits for its turn"))?;
        }
    }
    Ok(())
}

/// `None`: the node takes too long. The other faults are problems of the cluster, which `status` shows anyway.
async fn faults_of_programs(remote: &Remote, report: &NodeReport) -> Option<Vec<Fault>> {
    let faults = timeout(MAJORITY_TIMEOUT_LONG, faults_of(remote, report)).await.ok()?;
    Some(faults.into_iter().filter(Fault::is_of_program).collect())
}
