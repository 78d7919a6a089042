//! What the leader does for snapshots: it runs their schedules, and gives scheduled ones up while the disks are full.

use crate::fs::{Command, Name, Request, SnapshotCommand, Verdict};
use crate::raft::pauses::until_next;
use crate::raft::{Replica, compute};
use crate::timing::FULL_RECLAIM_TIME;
use bytes::Bytes;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROPOSAL_TIME: Duration = Duration::from_secs(60);
/// The last second that has a year of four digits.
const LAST_TIME: Duration = Duration::from_secs(253_402_300_799);

pub async fn run(replica: Replica, stop: CancellationToken) {
    let mut full_since = None;
    let work = async {
        loop {
            until_next(POLL_INTERVAL).await;
            let leaders_time = replica.cluster_time();
            if leaders_time.is_none() || !replica.are_data_nodes_full() {
                full_since = None;
            } else if full_since.get_or_insert_with(Instant::now).elapsed() >= FULL_RECLAIM_TIME {
                relieve_disks(&replica).await;
                full_since = None;
            }
            for schedule in leaders_time.map(|now| replica.state().due_schedules(now)).unwrap_or_default() {
                if let Some(name) = name_at(&schedule, SystemTime::now()) {
                    propose(&replica, SnapshotCommand::RunSchedule { schedule, name, verdict: Verdict::default() })
                        .await;
                }
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

async fn relieve_disks(replica: &Replica) {
    if let Some(command) = compute(|| replica.state().relief_for_disks_with(&|index| replica.body_length(index))) {
        tracing::warn!("the disks are full: deleting the oldest scheduled snapshots");
        propose(replica, command).await;
    }
}

/// If this fails, the next check finds the same again.
async fn propose(replica: &Replica, command: SnapshotCommand) {
    let _ =
        timeout(PROPOSAL_TIME, replica.propose(Request::sessionless(Command::Snapshot(command)), Bytes::new())).await;
}

/// `hourly-20261228-140000`. With a colon, tar and rsync would take the name for that of a machine.
fn name_at(schedule: &Name, time: SystemTime) -> Option<Name> {
    let time = humantime::format_rfc3339_seconds(time.clamp(UNIX_EPOCH, UNIX_EPOCH + LAST_TIME)).to_string();
    Name::new(&[schedule.as_bytes(), b"-", time.replace(['-', ':', 'Z'], "").replace('T', "-").as_bytes()].concat())
        .ok()
}
