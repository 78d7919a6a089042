//! What the leader does for the snapshots of the tree: it takes them on schedule, and deletes some on full disks.
//!
//! The state machine has no clock, and does not know how full the disks are. So the leader checks four times a second.
//! If a schedule is due, the leader proposes a snapshot. If the disks have stayed full for [`FULL_RECLAIM_TIME`], it
//! proposes to delete the oldest scheduled snapshots, because snapshots keep the data of deleted files on disk.
//! But the leader keeps the snapshots if the disks may lack only inodes.

use crate::fs::{ClusterTime, Command, Name, Request, SnapshotCommand, Verdict};
use crate::monitor::health::{NodeReport, gather_members};
use crate::proxy::Client as ClusterClient;
use crate::raft::pauses::until_next;
use crate::raft::{Replica, compute};
use crate::timing::FULL_RECLAIM_TIME;
use bytes::Bytes;
use std::time::{Duration, SystemTime, UNIX_EPOCH};
use tokio::time::{Instant, timeout};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_millis(250);
/// How long the leader waits for the result of a proposal.
const PROPOSAL_TIME: Duration = Duration::from_secs(60);
/// How long the leader waits for the addresses of the nodes that have host names.
const LOOKUP_TIME: Duration = Duration::from_secs(2);
/// The last second that has a year of four digits.
const LAST_TIME: Duration = Duration::from_secs(253_402_300_799);

/// While this node leads, propose what snapshots need, until `stop`.
pub async fn run(replica: Replica, stop: CancellationToken) {
    run_with_client(replica, None, stop).await;
}

/// Like [`run`]. With a `client`, the leader asks the nodes about their disks before it deletes snapshots.
pub(super) async fn run_with_client(replica: Replica, client: Option<ClusterClient>, stop: CancellationToken) {
    // Since when this node, as the leader, has seen the disks full without a break.
    let mut full_since = None;
    let work = async {
        loop {
            until_next(POLL_INTERVAL).await;
            // Schedules use the cluster time, a clock that only the leader advances. `None`: this node does not lead.
            let Some(now) = replica.cluster_time() else {
                full_since = None;
                continue;
            };
            if replica.are_data_nodes_full() {
                let since = *full_since.get_or_insert_with(Instant::now);
                if since.elapsed() >= FULL_RECLAIM_TIME {
                    delete_oldest(&replica, client.as_ref()).await;
                    // If the disks stay full, the next deletion waits for the whole time again.
                    full_since = None;
                }
            } else {
                full_since = None;
            }
            run_due_schedules(&replica, now).await;
        }
    };
    stop.run_until_cancelled(work).await;
}

/// Propose a snapshot for each schedule that is due at the cluster time `now`. The wall clock only names the snapshot.
async fn run_due_schedules(replica: &Replica, now: ClusterTime) {
    let schedules = replica.state().due_schedules(now);
    for schedule in schedules {
        if let Some(name) = name_at(&schedule, SystemTime::now()) {
            // The verdict says whether memory and disks have room for the snapshot. This one is a placeholder:
            // `Replica::propose` computes the real verdict before it appends the entry.
            let verdict = Verdict::default();
            propose(replica, SnapshotCommand::RunSchedule { schedule, name, verdict }).await;
        }
    }
}

/// Make room on full disks, if scheduled snapshots keep deleted data.
async fn delete_oldest(replica: &Replica, client: Option<&ClusterClient>) {
    // The choice of snapshots depends on how much space their deletion frees. File data is stored in the *bodies* of
    // log entries, and only the log knows their lengths. The choice may take long, and `compute` keeps it from delaying
    // the node's other tasks.
    let body_length = |index| replica.body_length(index);
    let deletion = compute(|| replica.state().deletion_for_full_disks_with(&body_length));
    let Some(command) = deletion else { return };
    if let Some(client) = client
        && let Some(reason) = reason_to_keep(replica, client).await
    {
        tracing::warn!("keeping the scheduled snapshots, although the disks count as full: {reason}");
        return;
    }
    // The disks may have gained space while the nodes were asked.
    if replica.are_data_nodes_full() {
        tracing::warn!("the disks are full: deleting the oldest scheduled snapshots");
        propose(replica, command).await;
    }
}

/// Why the disks may count as full although they have space. `None`: they really lack space.
///
/// A disk without a free inode counts as full too, and deleting snapshots does not help it. The responses to appends do
/// not tell the two cases apart, so the leader asks for the reports that `keelfs status` shows.
///
/// A disk is *sound* if its node reports no fault, such as a lack of inodes. Suppose that a majority of the voters have
/// sound disks. If all those disks had space, the cluster would accept writes. It refuses them, so one lacks space.
async fn reason_to_keep(replica: &Replica, client: &ClusterClient) -> Option<String> {
    let roster = replica.roster();
    let addresses = client.addresses(&roster, std::time::Instant::now() + LOOKUP_TIME).await;
    let (mut voters, _metrics) = gather_members(client, &roster, addresses).await;
    voters.retain(|report| roster.nodes.get(&report.id).is_some_and(|entry| entry.voter));

    let doubts: Vec<String> = voters.iter().filter_map(doubt_about_disk).collect();
    let sound_disks = voters.len() - doubts.len();
    let is_majority_sound = sound_disks > voters.len() / 2;
    if is_majority_sound { None } else { Some(doubts.join("; ")) }
}

/// Why the node's disk is not known to be sound. A witness has no snapshots to free, so its disk does not matter.
fn doubt_about_disk(report: &NodeReport) -> Option<String> {
    let node = report.id;
    if !report.responds() || report.lacks_metrics {
        return Some(format!("node {node} has not reported on its disk"));
    }
    if report.witness.is_some() {
        return None;
    }
    // A node reports only its first fault, so a missing file can hide a lack of inodes.
    let fault = report.disk_unusable.as_ref().or(report.data_missing.as_ref())?;
    Some(format!("node {node}: {fault}"))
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
