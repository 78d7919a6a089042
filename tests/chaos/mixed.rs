//! Nodes of two releases hand the leadership to each other, and send each other snapshots.

use crate::cluster::{Cluster, PATIENCE, runs_earlier_release};
use crate::host::{self, until};

const TRANSFERS_MAX: usize = 20;
/// Together, the fillers are several times what makes a Raft snapshot due.
const FILLERS_MAX: usize = 12;

/// Let a node of one release lead, and send its snapshot to a node of the other one. Returns a note.
pub fn lead_and_send_snapshot(cluster: &mut Cluster, is_earlier: bool) -> Result<String, String> {
    let leader = hand_over(cluster, is_earlier)?;
    let follower = if is_earlier { 2 } else { 1 };
    let installed = |cluster: &Cluster| cluster.output(follower).matches("installed a snapshot").count();
    cluster.stop(follower)?;
    let before = installed(cluster);
    purge_log(cluster, leader)?;
    cluster.start_node(follower)?;
    if !until(PATIENCE, || installed(cluster) > before) {
        return Err(format!("node {follower} has installed no snapshot: {}", cluster.describe()));
    }
    cluster.wait_until_healthy()?;
    Ok(format!("node {follower} has installed a snapshot, and node {} leads", cluster.wait_for_leader()?.0))
}

/// A leader hands over when it is stopped.
fn hand_over(cluster: &mut Cluster, to_earlier: bool) -> Result<u64, String> {
    for _ in 0..TRANSFERS_MAX {
        let (leader, _) = cluster.wait_for_leader()?;
        if runs_earlier_release(leader) == to_earlier && !cluster.witnesses().contains(&leader) {
            return Ok(leader);
        }
        cluster.stop(leader)?;
        cluster.start_node(leader)?;
        cluster.wait_until_healthy()?;
    }
    Err("the leadership stays with one release".into())
}

/// Write until the running nodes have purged all present entries.
fn purge_log(cluster: &Cluster, leader: u64) -> Result<(), String> {
    let last = cluster.statuses().iter().map(|status| status.replica.last_log).max().unwrap_or(0);
    let filler = cluster.node(leader).mount.join("filler");
    for _ in 0..FILLERS_MAX {
        host::try_run(&[
            "dd",
            "if=/dev/urandom",
            &format!("of={}", filler.display()),
            "bs=1M",
            "count=48",
            "conv=fsync",
        ])?;
        std::fs::remove_file(&filler).map_err(|e| format!("cannot remove the filler: {e}"))?;
        if cluster.statuses().iter().all(|status| status.replica.purged > last) {
            return Ok(());
        }
    }
    Err(format!("the nodes do not purge their logs: {}", cluster.describe()))
}
