//! Reports a disk that does not respond, and takes the leadership away from it.
//!
//! The followers can commit without the leader's disk. But the leader would keep all entries in memory, and would count
//! as healthy. The housekeeping cannot do this job, because it waits for the disk itself.

use crate::members::disks::HUNG_TIME;
use crate::parts::Parts;
use crate::storage::machine::Raft;
use std::convert::Infallible;
use std::sync::Arc;

pub async fn run(raft: Raft, parts: Arc<Parts>) -> Infallible {
    loop {
        tokio::time::sleep(HUNG_TIME / 2).await;
        // If all disks have stopped together, no follower responds any more by this time.
        if parts.disks.append_age() < 2 * HUNG_TIME {
            continue;
        }
        tracing::warn!("this node's disk has not finished a write for {:?}; check it, and dmesg", 2 * HUNG_TIME);
        while parts.disks.append_age() >= HUNG_TIME {
            if parts.reports.read(|report| report.state.is_leader())
                && let Some(successor) = parts.successor(HUNG_TIME / 4, |_| true)
            {
                parts.leases.end_promises().await;
                let _ = raft.trigger().transfer_leader(successor).await;
            }
            tokio::time::sleep(HUNG_TIME).await;
        }
    }
}
