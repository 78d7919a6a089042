//! The lines of `keelfs status` about [turns](turn): a reboot that waits should surprise nobody.

use crate::cli::output::{Output, for_stdout};
use keelfs_machine::error::ExitResult;
use keelfs_machine::remote::Remote;
use keelfs_machine::turn::{self, services};
use keelfs_monitor::health::NodeReport;
use keelfs_monitor::intent::Intent;

pub async fn show(remote: &Remote, reports: &[NodeReport], output: Output) -> ExitResult {
    // The JSON has only the reports, so a probe need not make each node ask its systemd.
    if output.json {
        return Ok(());
    }
    let (intents, faults) = tokio::join!(turn::open_intents(remote), services::faults(remote, reports));
    // This output is only a hint, so a failure is ignored.
    let intents = intents.unwrap_or_default();
    let intents: Vec<Intent> = intents.into_iter().map(|(_, intent)| intent).collect();
    // The younger intents that ask for the turn will give up.
    let oldest_turn = intents.iter().find(|intent| matches!(intent, Intent::Turn(_)));
    for report in reports {
        // The other faults are problems of the cluster, which are shown already.
        for fault in faults.get(&report.id).into_iter().flatten().filter(|fault| fault.is_of_program()) {
            let line = format!("reboots wait, because the machine of {} {fault}", report.label());
            output.print_text(&for_stdout(line.as_bytes()))?;
        }
        if oldest_turn == Some(&Intent::Turn(report.id)) {
            output.print_text(&format!("the machine of {} has the turn", report.label()))?;
        } else if intents.contains(&Intent::Waiting(report.id)) {
            output.print_text(&format!("the machine of {} waits for its turn", report.label()))?;
        }
    }
    Ok(())
}
