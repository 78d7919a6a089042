//! The leader takes the scheduled snapshots of the tree, because the state machine has no clock.

use bytes::Bytes;
use keelfs_fs::{ClusterTime, Command, Name, Request, SnapshotCommand, Verdict};
use keelfs_raft::Replica;
use keelfs_raft::pauses::until_next;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::timeout;
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
const PROPOSAL_TIME: Duration = Duration::from_secs(60);
/// The last second that has a year of four digits.
const LAST_TIME: Duration = Duration::from_secs(253_402_300_799);

/// While this node leads, run the schedules, until `stop`.
pub async fn run(replica: Replica, stop: CancellationToken) {
    let work = async {
        loop {
            until_next(POLL_INTERVAL).await;
            if let Some(now) = replica.cluster_time() {
                run_due_schedules(&replica, now).await;
            }
        }
    };
    stop.run_until_cancelled(work).await;
}

/// Schedules follow the cluster time. The wall clock only names the snapshot.
async fn run_due_schedules(replica: &Replica, now: ClusterTime) {
    let schedules = replica.state().due_schedules(now);
    for schedule in schedules {
        if let Some(name) = name_at(&schedule, SystemTime::now()) {
            // A placeholder: `Replica::propose` computes the real verdict.
            let verdict = Verdict::default();
            propose(replica, SnapshotCommand::RunSchedule { schedule, name, verdict }).await;
        }
    }
}

/// A failure is ignored, because the next check finds the same work again.
async fn propose(replica: &Replica, command: SnapshotCommand) {
    let request = Request::sessionless(Command::Snapshot(command));
    let _ = timeout(PROPOSAL_TIME, replica.propose(request, Bytes::new())).await;
}

/// The name of a scheduled snapshot, such as `hourly-20261228-140000`. It has no colon, because tar and rsync would
/// take the part before a colon for the name of a machine.
/// `None`: the result is not a valid file name.
fn name_at(schedule: &Name, time: SystemTime) -> Option<Name> {
    // The clock may be wrong, and humantime can format only the years from 1970 to 9999.
    let time = time.clamp(UNIX_EPOCH, UNIX_EPOCH + LAST_TIME);
    let rfc3339 = humantime::format_rfc3339_seconds(time).to_string();
    let compact = rfc3339.replace(['-', ':', 'Z'], "").replace('T', "-");
    Name::new(&[schedule.as_bytes(), b"-", compact.as_bytes()].concat()).ok()
}
