//! The lines of `keelfs status` about [turns](turn): a reboot that waits should surprise nobody.

use crate::cli::output::Output;
use keelfs_machine::error::ExitResult;
use keelfs_machine::remote::Remote;
use keelfs_machine::turn;
use keelfs_monitor::health::NodeReport;
use keelfs_monitor::intent::Intent;

pub async fn show(remote: &Remote, reports: &[NodeReport], output: Output) -> ExitResult {
    // This output is only a hint, so a failure is ignored.
    let intents = turn::open_intents(remote).await.unwrap_or_default();
    let intents: Vec<Intent> = intents.into_iter().map(|(_, intent)| intent).collect();
    // The younger intents that ask for the turn will give up.
    let oldest_turn = intents.iter().find(|intent| matches!(intent, Intent::Turn(_)));
    for report in reports {
        if oldest_turn == Some(&Intent::Turn(report.id)) {
            output.print_text(&format!("the machine of {} has the turn", report.label()))?;
        } else if intents.contains(&Intent::Waiting(report.id)) {
            output.print_text(&format!("the machine of {} waits for its turn", report.label()))?;
        }
    }
    Ok(())
}
