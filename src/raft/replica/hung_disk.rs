//! Reports a disk that hangs or falls far behind, and takes the leadership away from it.
//!
//! The followers can commit without the leader's disk. But the leader would keep all entries in memory, and would count
//! as healthy. The housekeeping cannot do this job, because it waits for the disk itself.

use super::proposals::PROPOSED_BYTES_MAX;
use crate::base::syncs::HUNG_TIME;
use crate::members::progress;
use crate::parts::Parts;
use crate::storage::machine::Raft;
use keelfs_net::NodeId;
use std::convert::Infallible;
use std::sync::Arc;

/// Watch this node's disk until the replica stops.
pub async fn run(raft: Raft, parts: Arc<Parts>) -> Infallible {
    let mut has_warned = false;
    loop {
        tokio::time::sleep(HUNG_TIME / 4).await;
        // After twice the time, the followers have stopped responding if their disks hang as well. Then none is a
        // successor.
        let hangs = parts.syncs.stalled_time() > 2 * HUNG_TIME;
        // So many bytes cannot all be in flight. Most of them are committed, so other disks are faster than this one.
        let is_behind = hangs || parts.syncs.unsynced_bytes() > 2 * PROPOSED_BYTES_MAX;
        if is_behind && !has_warned {
            tracing::warn!("this node's disk hangs, or is much slower than the others; check it, and dmesg");
        }
        has_warned = is_behind;
        if is_behind
            && parts.metrics.read(|metrics| metrics.state.is_leader())
            && let Some(successor) = able_successor(&parts)
        {
            parts.leases.end_promises().await;
            let _ = raft.trigger().transfer_leader(successor).await;
        }
    }
}

/// The node that should lead in place of this one, if a transfer would help.
///
/// A successor answers no read before it has committed an entry, and this node can store neither that entry nor a vote.
/// So the nodes that have space, and have overtaken this disk, must be a majority. Otherwise this node goes on leading:
/// changes wait in both cases, but under this leader reads do not.
fn able_successor(parts: &Parts) -> Option<NodeId> {
    let durable = parts.log.state().durable.map_or(0, |id| id.index);
    let metrics = parts.metrics.now();
    let mut able = progress::responding(&metrics, HUNG_TIME / 4);
    able.retain(|node| *node != parts.own && parts.disks.has_space(*node));
    able.retain(|node| progress::matched(&metrics, *node) > Some(durable));
    let is_able = |node| able.contains(&node);
    if !parts.voters().have_majority(is_able) {
        return None;
    }
    parts.successor(HUNG_TIME / 4, is_able)
}
