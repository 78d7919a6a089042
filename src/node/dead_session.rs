//! Ends the session of a mount that has died on this node's machine, as soon as another client needs what it holds.
//!
//! After an outage, the leader ends no session until every live client has had time to reconnect
//! (`expiry/sessions.rs`). A mount that died in the power failure needs no such time.
//!
//! Decision: only that time is saved. No machine can tell its own reboot from the start of an exact copy, with the same
//! hardware ids, while the original is paused. So the session must still have been silent for its lifetime, and it
//! keeps its courtesy. And the cluster must have accepted this start of the node, which it refuses to a copy whose
//! original has gone on working. Cost: after a very quick reboot, the locks last for the rest of the lifetime.

use super::expiry::POLL_INTERVAL;
use keelfs_fs::{Command, SessionId, State};
use keelfs_raft::Replica;
use keelfs_raft::pauses::until_next;
use keelfs_server::Server;
use std::time::{Duration, Instant};

const PROPOSE_TIMEOUT: Duration = Duration::from_secs(5);

/// Returns when the session has ended, by this task or otherwise.
pub(super) async fn end_when_needed(server: Server, replica: Replica, session: SessionId) {
    // The record of this start also shows that the state is recent enough to contain the session.
    let is_start_accepted = || replica.state().node_start(replica.id()) == Some(&replica.node_start());
    while !is_start_accepted() {
        until_next(POLL_INTERVAL).await;
    }
    while replica.state().session_exists(session) {
        let end = end_if_needed(&replica.state(), session);
        if let Some(command) = end {
            // A leader of release 0.11.0 or earlier refuses this, and ends the session after the usual wait.
            let is_executed = server.propose_own(command, Instant::now() + PROPOSE_TIMEOUT).await;
            if is_executed {
                tracing::info!("the cluster has ended session {} of the previous mount", session.0);
            }
        }
        until_next(POLL_INTERVAL).await;
    }
}

fn end_if_needed(state: &State, dead: SessionId) -> Option<Command> {
    if state.deserves_courtesy(dead) {
        return None;
    }
    let is_its_end = |command: &Command| matches!(command, Command::EndSession { session, .. } if *session == dead);
    state.due(state.cluster_time()).find(is_its_end)
}
