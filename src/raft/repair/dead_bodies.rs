//! A node that is too full to catch up frees the data of files that were deleted or overwritten in the meantime.
//!
//! Such a node cannot accept the entries that delete the files, and has no space for the new contents beside the old
//! ones. So it asks the leader which of its bodies are dead in the leader's applied state.
//!
//! Freeing these bodies is safe although the node's own, older state refers to them:
//!
//! * The leader's state is committed, and a dead body never becomes live again. No later leader or crash undoes that.
//! * The node applies at least that state before it answers a linearizable read, or serves as the leader.
//! * A stale read of a freed body fails as with any missing body. It never returns other bytes.
//! * After a restart or a failover, the leader may send an older Raft snapshot that still refers to freed bodies. The
//!   [install](super::install) tolerates missing bodies of entries that this node has applied.
//!
//! Cost: until the node has caught up, its own state refers to contents that its disk lacks. So the node frees such
//! bodies only if it has run out of space, and the leader's files fit afterwards. Whether they fit is an estimate:
//! clients may write more, and a few small bodies free no space. The node also cannot send freed bodies to a second
//! node that lags.

use crate::base::blocking::{blocking, compute, io_error};
use crate::members::disks::RECORD_BYTES;
use crate::parts::Parts;
use crate::peers::messages::{DEAD_BODIES, LIVE_BYTES};
use keelfs_base::bugs::{self, Bug};
use keelfs_fs::{LogIndex, State};
use keelfs_log::Log;
use serde::{Serialize, de::DeserializeOwned};
use std::io;
use std::sync::Arc;
use std::time::{Duration, Instant};
use tokio::sync::OwnedMutexGuard;

/// The most bodies in one request.
const ASKED_MAX: usize = 16_384;
const ANSWER_TIME: Duration = Duration::from_secs(10);
const PAUSE_MIN: Duration = Duration::from_secs(1);

/// On the leader: those of the bodies `indexes` that are dead in this state.
pub fn among(state: &State, mut indexes: Vec<u64>) -> Vec<u64> {
    // No file refers to the body of an entry that is not applied yet either, but such a body may still become live.
    indexes.retain(|index| LogIndex(*index) <= state.applied() && !state.refers_to(LogIndex(*index)));
    indexes
}

/// On the leader: the disk space of the live bodies from the index `from` on.
pub fn live_bytes(log: &Log, state: &State, from: LogIndex) -> u64 {
    // A leader that is a witness does not know the length of a freed body, and counts only the bytes that files use.
    let body_bytes = |index: LogIndex| stored_bytes(log, index.0).unwrap_or_else(|| state.used_bytes(index));
    state.live_bodies(from).map(body_bytes).sum()
}

/// Free dead bodies whenever this node has had no space for the leader's entries or Raft snapshot.
pub async fn run(parts: Arc<Parts>) {
    loop {
        parts.disks.wait_for_shortage().await;
        let begun = Instant::now();
        match free(&parts).await {
            Ok(0) => {}
            Ok(bytes) => tracing::info!("freed {bytes} bytes of deleted or overwritten files, to catch up"),
            Err(e) => tracing::warn!("cannot free the space of deleted or overwritten files: {e}"),
        }
        // Each round looks at all bodies, so the pause grows with the time that this took.
        tokio::time::sleep(PAUSE_MIN.max(10 * begun.elapsed())).await;
    }
}

/// Whether the leader says that this body is dead. `false` also if no leader responds.
pub async fn is_dead(parts: &Parts, index: u64) -> bool {
    let indexes = vec![index];
    ask_leader(parts, DEAD_BODIES, &indexes).await.is_ok_and(|dead| dead == Some(indexes))
}

/// Returns the number of freed bytes.
async fn free(parts: &Parts) -> io::Result<u64> {
    let mut dead = Vec::new();
    let mut from = 0;
    loop {
        let stored = parts.log.stored_bodies(from, ASKED_MAX);
        let Some(last) = stored.last() else { break };
        from = last + 1;
        if let Some(found_dead) = ask_leader::<Vec<u64>>(parts, DEAD_BODIES, &stored).await? {
            dead.extend(found_dead);
        }
    }
    if bugs::is_enabled(Bug::FullNodeKeepsDeadBodies) {
        dead.clear();
    }

    // An install does not fetch the bodies that the log has, and so relies on them to stay. Also, `needs_body` would
    // judge by a state that the install is about to replace.
    let space = parts.space.clone().lock_owned().await;
    let (needed_here, unneeded): (Vec<u64>, Vec<u64>) =
        compute(|| dead.into_iter().partition(|index| parts.needs_body(LogIndex(*index))));
    let mut bytes = discard(parts, &unneeded, space).await?;

    if !needed_here.is_empty() && can_catch_up_without(parts, &needed_here).await? {
        // The first `discard` has released the lock.
        let space = parts.space.clone().lock_owned().await;
        bytes += discard(parts, &needed_here, space).await?;
    }
    Ok(bytes)
}

/// Whether freeing these bodies gains enough space for the leader's live bodies that this node lacks.
async fn can_catch_up_without(parts: &Parts, dead: &[u64]) -> io::Result<bool> {
    let log = &parts.log;
    let state = parts.published.state();
    // To catch up, the node needs the live bodies of the entries that it has not applied. A witness needs even fewer.
    let from = parts.retention.first_needed(&state).max(LogIndex(state.applied().0 + 1));
    let Some(needed_bytes) = ask_leader::<u64>(parts, LIVE_BYTES, &from).await? else { return Ok(false) };
    let bytes_of = |indexes: &[u64]| indexes.iter().filter_map(|index| stored_bytes(log, *index)).sum();
    // An earlier attempt to install a Raft snapshot may have fetched some of these bodies.
    let fetched_bytes = compute(|| bytes_of(&log.stored_bodies(from.0, usize::MAX)));
    let lacking_bytes = needed_bytes.saturating_sub(fetched_bytes);

    let space_after = log.free_space_after(compute(|| bytes_of(dead)));
    // Free space counts only in whole segments, so freeing a few bodies may gain nothing.
    let gains_space = space_after.all > log.free_space().all;
    Ok(gains_space && space_after.with_reserve >= lacking_bytes)
}

/// The disk space of a body, with the headers that the log adds. `None`: the log lacks the body.
fn stored_bytes(log: &Log, index: u64) -> Option<u64> {
    log.body_length(index).map(|length| u64::from(length) + RECORD_BYTES as u64)
}

/// Remove these bodies from the log, and return their space to the file system. Returns their bytes. `space` is the
/// lock [`Parts::space`], which this releases.
async fn discard(parts: &Parts, dead: &[u64], space: OwnedMutexGuard<()>) -> io::Result<u64> {
    let bytes = compute(|| parts.log.discard_bodies(dead));
    // A view is useless once one of its bodies is gone.
    let is_affected = |view: &Arc<State>| dead.iter().any(|index| view.refers_to(LogIndex(*index)));
    if compute(|| parts.views.states().iter().any(is_affected)) {
        tracing::warn!("the disk is full, and needs the space of deleted files: ending the backups that read them");
        parts.views.end_all();
    }
    // The housekeeping task usually calls `reclaim`, but skips the call while the lock is held. On a full node, the
    // repeated attempts to install a Raft snapshot hold the lock nearly always.
    let log = parts.log.clone();
    blocking(move || {
        let keeps_all_other_bodies = |_| true;
        let reclaimed = log.reclaim(&keeps_all_other_bodies).map_err(io_error);
        drop(space);
        reclaimed
    })
    .await?;
    Ok(bytes)
}

/// `None`: no other node is known to lead.
async fn ask_leader<A: DeserializeOwned>(parts: &Parts, kind: u8, request: &impl Serialize) -> io::Result<Option<A>> {
    let leader = parts.metrics.read(|metrics| metrics.current_leader);
    let Some(leader) = parts.current_peers().into_iter().find(|(node, _)| Some(*node) == leader) else {
        return Ok(None);
    };
    let (response, _) = parts.peers.ask(leader, kind, request, ANSWER_TIME).await?;
    Ok(Some(response))
}
