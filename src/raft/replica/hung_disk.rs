//! Warns if this node's disk hangs or falls far behind. If the node leads, it also
//! [gives way](crate::base::giving_way), by a transfer of leadership.
//!
//! A leader with such a disk goes on committing entries, because the followers alone are a majority. But if it stayed
//! the leader, it would keep all unwritten entries in memory, and would count as healthy. This check has a task of its
//! own, because the task for the other upkeep of the disk (`storage::housekeeping`) hangs when the disk does.

use super::proposals::PROPOSED_BYTES_MAX;
use crate::base::syncs::HUNG_TIME;
use crate::base::types::Types;
use crate::members::progress;
use crate::parts::Parts;
use crate::storage::machine::Raft;
use keelfs_net::NodeId;
use openraft::RaftMetrics;
use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

const CHECK_INTERVAL: Duration = Duration::from_secs(HUNG_TIME.as_secs() / 4);
const RESPONSE_AGE_MAX: Duration = Duration::from_secs(HUNG_TIME.as_secs() / 4);

pub async fn run(raft: Raft, parts: Arc<Parts>) -> ! {
    let mut was_behind = false;
    loop {
        tokio::time::sleep(CHECK_INTERVAL).await;
        // A follower's disk may have begun to hang at the same moment as this one, and that follower must not become
        // the successor. It refuses heartbeats after `HUNG_TIME`, so after twice that time, `able_successor` leaves it
        // out.
        let hangs = parts.syncs.stalled_time() > 2 * HUNG_TIME;
        // At most `PROPOSED_BYTES_MAX` are uncommitted. If twice as many bytes wait for this disk, most of them are
        // committed already, so other disks are faster than this one.
        let is_behind = hangs || parts.syncs.unsynced_bytes() > 2 * PROPOSED_BYTES_MAX;
        if is_behind && !was_behind {
            tracing::warn!("this node's disk hangs, or is much slower than the others; check it, and dmesg");
        }
        was_behind = is_behind;
        if is_behind
            && parts.metrics.read(|metrics| metrics.state.is_leader())
            && let Some(successor) = able_successor(&parts)
        {
            parts.giving_way.record(parts.metrics.read(|metrics| metrics.vote.leader_id));
            parts.leases.end_promises().await;
            // Fails only if Raft has stopped.
            let _ = raft.trigger().transfer_leader(successor).await;
        }
    }
}

/// The node that should lead in place of this one, if a transfer would help.
///
/// A new leader answers no read before it has been elected and has committed an entry. This node's disk helps with
/// neither. So the other nodes alone must provide a majority that responds, has space, and has stored more entries than
/// this disk. Otherwise changes wait under any leader, and this node goes on leading, because it can at least answer
/// reads.
fn able_successor(parts: &Parts) -> Option<NodeId> {
    let durable_here = parts.log.state().durable.map_or(0, |id| id.index);
    let metrics = parts.metrics.now();
    let mut able = able_voters(parts, &metrics);
    able.remove(&parts.own);
    able.retain(|node| progress::matched(&metrics, *node).is_some_and(|durable| durable > durable_here));
    let is_able = |node| able.contains(&node);
    if !parts.voters().have_majority(is_able) {
        return None;
    }
    parts.successor(RESPONSE_AGE_MAX, is_able)
}

/// The voters that respond to this leader, and whose disks work and have space.
pub(super) fn able_voters(parts: &Parts, metrics: &RaftMetrics<Types>) -> BTreeSet<NodeId> {
    let mut able = &progress::responding(metrics, RESPONSE_AGE_MAX) & &parts.voters().all();
    able.retain(|node| parts.disks.has_space(*node));
    // A follower with a hung disk does not respond.
    if parts.syncs.stalled_time() >= HUNG_TIME {
        able.remove(&parts.own);
    }
    able
}
