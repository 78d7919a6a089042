//! Tells the cluster the state of this machine's nightly backup.
//!
//! The cluster keeps a *record* for each machine that makes nightly backups: the directory, the interval, the time of
//! the newest archive, and whether the last run has failed. With these records, `keelfs status` on any machine reports
//! a failed or overdue backup.

use crate::console::warn;
use crate::remote::Remote;
use keelfs_backup::nightly::Plan;
use keelfs_backup::nightly::record::{self, NightlyRecord};
use keelfs_client::Client;

/// Stores the directory and the interval of `plan` in this machine's record, and applies `change` to the record. A
/// backup is good without its record, so a failure is only a warning.
pub async fn report(tree: &Client, plan: &Plan, change: impl FnOnce(&mut NightlyRecord)) {
    if let Err(failure) = record::update(tree, &own_name(), plan, change).await {
        warn(&format!("cannot record the state of the backup in the cluster, so `keelfs status` lacks it: {failure}"));
    }
}

/// Like [`report`], for a caller that has no session: this opens one, and ends it.
pub async fn report_to(remote: &Remote, plan: &Plan, change: impl FnOnce(&mut NightlyRecord)) {
    // An unreachable cluster gets no warning here. `nightly on` has reached the cluster a moment ago, and a failed
    // `nightly run` prints its own error.
    if let Ok(tree) = remote.tree().await {
        report(&tree, plan, change).await;
        tree.close().await;
    }
}

/// The name under which the cluster keeps this machine's record.
pub fn own_name() -> String {
    record::machine_name(&std::fs::read_to_string("/proc/sys/kernel/hostname").unwrap_or_default())
}
