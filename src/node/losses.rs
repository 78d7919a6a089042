//! Writes to the node's log when a mount with write-behind has lost changes. The mount's own log may be gone with its
//! machine.

use crate::fs::Loss;
use crate::monitor::health::LossReport;
use crate::raft::Replica;
use crate::raft::pauses::until_next;
use std::time::{Duration, Instant, SystemTime};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(1);

/// Log each loss since this node has started, and again when its mount has told the number of changes.
pub async fn log(replica: Replica, stop: CancellationToken) {
    let running = Instant::now();
    let mut logged: Vec<Loss> = Vec::new();
    while stop.run_until_cancelled(until_next(POLL_INTERVAL)).await.is_some() {
        // The clock may have been corrected since the start.
        let started = SystemTime::now() - running.elapsed();
        let recorded: Vec<Loss> = replica.state().recorded_losses().cloned().collect();
        let new = recorded.iter().filter(|loss| !logged.contains(loss)).map(LossReport::from);
        for report in new.filter(|report| report.time() >= started) {
            tracing::warn!("{report}");
        }
        logged = recorded;
    }
}
