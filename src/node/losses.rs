//! Prints a warning on each node when a mount with write-behind has lost changes. The mount's own messages may be gone
//! with its machine, but the state records each such loss.

use keelfs_fs::Loss;
use keelfs_monitor::health::LossReport;
use keelfs_raft::Replica;
use keelfs_raft::pauses::until_next;
use std::time::{Duration, Instant, SystemTime};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Until `stop`, warn of each loss that has happened since this node started. If the mount later reports how many
/// changes it has lost, the record of the loss changes, and the warning is repeated with that number.
pub async fn log(replica: Replica, stop: CancellationToken) {
    let started = Instant::now();
    let mut logged: Vec<Loss> = Vec::new();
    while stop.run_until_cancelled(until_next(POLL_INTERVAL)).await.is_some() {
        // Losses are dated by the wall clock. That clock may have been corrected, so the start is dated anew each time.
        let start_time = SystemTime::now() - started.elapsed();
        let recorded: Vec<Loss> = replica.state().recorded_losses().cloned().collect();
        let new = recorded.iter().filter(|loss| !logged.contains(loss)).map(LossReport::from);
        for report in new.filter(|report| report.time() >= start_time) {
            tracing::warn!("{report}");
        }
        logged = recorded;
    }
}
