//! `keelfs reboot`: reboots this machine in its turn.

use crate::cli::find;
use crate::cli::output::Output;
use keelfs_machine::error::{ExitError, ExitResult};
use keelfs_machine::mount::next_boot;
use keelfs_machine::turn::reboot;
use serde_json::json;
use std::time::Duration;

pub async fn reboot(limit: Duration, output: Output) -> ExitResult {
    if !rustix::process::geteuid().is_root() {
        return Err(ExitError::failed("only root can reboot: use sudo"));
    }
    let danger = match find::node_of_package() {
        Ok(local) => next_boot::danger(&local).await,
        Err(unusable_settings) => Some(unusable_settings.message),
    };
    if let Some(danger) = danger {
        let advice = "Correct that first. To reboot anyway, run `systemctl reboot`";
        return Err(ExitError::failed(format!("cannot reboot safely: {danger}. {advice}")));
    }
    // The terminal may be gone, and this process must still keep the turn until the shutdown has begun.
    let show_step = |step: &str| _ = output.print_text(step);
    let show_ordered = || _ = output.show(&json!({ "rebooting": true }), || "this machine reboots".into());
    reboot::run(limit, &show_step, show_ordered).await
}
