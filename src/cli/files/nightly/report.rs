//! Tells the cluster the state of this machine's nightly backup.

use crate::backup::nightly::Plan;
use crate::backup::nightly::record::{self, NightlyRecord};
use crate::client::Client;
use crate::machine::console::warn;
use crate::machine::remote::Remote;

/// Change the record of this machine. A backup is good without its record, so a failure is only a warning.
pub async fn report(tree: &Client, plan: &Plan, change: impl FnOnce(&mut NightlyRecord)) {
    if let Err(failure) = record::update(tree, &own_name(), plan, change).await {
        warn(&format!("cannot record the state of the backup in the cluster, so `keelfs status` lacks it: {failure}"));
    }
}

/// Like [`report`], for a caller that has no session: this opens one, and ends it.
pub async fn report_to(remote: &Remote, plan: &Plan, change: impl FnOnce(&mut NightlyRecord)) {
    // An unreachable cluster needs no warning: the caller has just reached the cluster, or reports why it could not.
    if let Ok(tree) = remote.tree().await {
        report(&tree, plan, change).await;
        tree.close().await;
    }
}

/// The name under which the cluster keeps this machine's record.
pub fn own_name() -> String {
    record::machine_name(&std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default())
}
