//! Reports a disk that hangs or falls far behind, and takes the leadership away from it.
//!
//! The followers can commit without the leader's disk. But the leader would keep all entries in memory, and would count
//! as healthy. The housekeeping cannot do this job, because it waits for the disk itself.

use super::proposals::PROPOSED_BYTES_MAX;
use crate::base::syncs::HUNG_TIME;
use crate::members::progress;
use crate::parts::Parts;
use crate::storage::machine::Raft;
use std::convert::Infallible;
use std::sync::Arc;

pub async fn run(raft: Raft, parts: Arc<Parts>) -> Infallible {
    let mut has_warned = false;
    loop {
        tokio::time::sleep(HUNG_TIME / 4).await;
        // If all disks have stopped together, no follower responds any more by this time.
        let hangs = parts.syncs.stalled_time() > 2 * HUNG_TIME;
        // Most of these bytes are committed, so other disks are faster.
        let is_behind = hangs || parts.syncs.unsynced_bytes() > 2 * PROPOSED_BYTES_MAX;
        if is_behind && !has_warned {
            tracing::warn!("this node's disk hangs, or is much slower than the others; check it, and dmesg");
        }
        has_warned = is_behind;
        if is_behind
            && parts.reports.read(|report| report.state.is_leader())
            && others_can_elect(&parts)
            && let Some(successor) = parts.successor(HUNG_TIME / 4, |_| true)
        {
            parts.leases.end_promises().await;
            let _ = raft.trigger().transfer_leader(successor).await;
        }
    }
}

/// This node cannot store a vote. If the successor needed that vote, reads would stop too.
fn others_can_elect(parts: &Parts) -> bool {
    let responding = parts.reports.read(|report| progress::responding(report, HUNG_TIME / 4));
    parts.voters().have_majority(|node| node != parts.own && responding.contains(&node))
}
