//! Tells the cluster the state of this machine's nightly backup, so that `keelfs status` on any machine reports a
//! failed or overdue backup.

use crate::console::warn;
use crate::remote::Remote;
use keelfs_backup::nightly::Plan;
use keelfs_backup::nightly::record::{self, NightlyRecord};
use keelfs_client::Client;

/// A backup is good without its record, so a failure is only a warning.
pub async fn report(tree: &Client, plan: &Plan, change: impl FnOnce(&mut NightlyRecord)) {
    if let Err(failure) = record::update(tree, &own_name(), plan, change).await {
        warn(&format!("cannot record the state of the backup in the cluster, so `keelfs status` lacks it: {failure}"));
    }
}

/// Like [`report`], for a caller that has no session.
pub async fn report_to(remote: &Remote, plan: &Plan, change: impl FnOnce(&mut NightlyRecord)) {
    // An unreachable cluster gets no warning here. `nightly on` has reached the cluster a moment ago, and a failed
    // `nightly run` prints its own error.
    if let Ok(tree) = remote.tree().await {
        report(&tree, plan, change).await;
        tree.close().await;
    }
}

pub fn own_name() -> String {
    record::machine_name(&std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default())
}
