//! A node that is too full to catch up frees the bodies of files that were deleted or overwritten in the meantime.
//!
//! Such a node cannot accept the entries that delete the files, and has no space for the new contents beside the old
//! ones. So it asks the leader which of its bodies are *dead*: no file refers to them in the leader's applied state.
//!
//! Freeing them is safe although the node's own, older state refers to them:
//!
//! * The leader's state is committed, and a dead body never becomes live again. No later leader or crash undoes that.
//! * The node applies at least that state before it answers a linearizable read, or serves as the leader.
//! * A stale read of a freed body fails as with any missing body. It never returns other bytes.
//!
//! Cost: until the node has caught up, its disk alone lacks the old contents of those files. So it frees nothing before
//! it has run out of space.

use crate::base::blocking::{blocking, io_error};
use crate::parts::Parts;
use crate::peers::messages::DEAD_BODIES;
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{LogIndex, State};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};

/// The most bodies in one request.
const ASKED_MAX: usize = 16_384;
/// How long one response may take.
const ANSWER_TIME: Duration = Duration::from_secs(10);
/// The shortest pause between two rounds.
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// Respond to a peer: those of the bodies that are dead in this state.
pub fn among(state: &State, mut indexes: Vec<u64>) -> Vec<u64> {
    indexes.retain(|index| LogIndex(*index) <= state.applied() && !state.refers_to(LogIndex(*index)));
    indexes
}

/// Free dead bodies whenever this node has refused data for lack of space.
pub async fn run(parts: Arc<Parts>) {
    loop {
        parts.disks.shortage().await;
        let begun = Instant::now();
        match free(&parts).await {
            Ok(0) => {}
            Ok(bytes) => tracing::info!("freed {bytes} bytes of deleted or overwritten files, to catch up"),
            Err(e) => tracing::warn!("cannot free the space of deleted or overwritten files: {e}"),
        }
        // Each round looks at all bodies.
        tokio::time::sleep(PAUSE_MIN.max(10 * begun.elapsed())).await;
    }
}

/// Whether the leader says that this body is dead.
pub async fn is_dead(parts: &Parts, index: u64) -> bool {
    ask_leader(parts, &[index]).await.is_ok_and(|dead| dead == [index])
}

/// Returns the number of freed bytes.
async fn free(parts: &Parts) -> io::Result<u64> {
    let (mut from, mut bytes) = (0, 0);
    loop {
        let stored = parts.log.stored_bodies(from, ASKED_MAX);
        let Some(last) = stored.last() else { break };
        from = last + 1;
        let dead = ask_leader(parts, &stored).await?;
        if !dead.is_empty() && !bugs::is_enabled(Bug::FullNodeKeepsDeadBodies) {
            bytes += discard(parts, dead).await;
        }
    }
    // Housekeeping does not wait for this lock, which the repeated tries to install a snapshot hold nearly always.
    let (space, log) = (parts.space.clone().lock_owned().await, parts.log.clone());
    blocking(move || {
        let reclaimed = log.reclaim(&|_| true).map_err(io_error);
        drop(space);
        reclaimed
    })
    .await?;
    Ok(bytes)
}

async fn discard(parts: &Parts, dead: Vec<u64>) -> u64 {
    // An install relies on the bodies that it has found in the log.
    let _space = parts.space.lock().await;
    let bytes = parts.log.discard_bodies(&dead);
    let is_affected = |view: &Arc<State>| dead.iter().any(|index| view.refers_to(LogIndex(*index)));
    if parts.views.states().iter().any(is_affected) {
        tracing::warn!("the disk is full, and needs the space of deleted files: ending the backups that read them");
        parts.views.end_all();
    }
    bytes
}

/// Those of the bodies that are dead. None, if no other node is known to lead.
async fn ask_leader(parts: &Parts, indexes: &[u64]) -> io::Result<Vec<u64>> {
    let leader = parts.reports.read(|report| report.current_leader);
    let Some(leader) = parts.peers.others().into_iter().find(|(node, _)| Some(*node) == leader) else {
        return Ok(Vec::new());
    };
    Ok(parts.peers.ask(leader, DEAD_BODIES, &indexes, ANSWER_TIME).await?.0)
}
