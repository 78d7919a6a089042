//! A session survives any time without a majority if its client keeps trying.
//!
//! Source: `SEMANTICS.md`, L6; for the grace that clients get when a master is back, Burrows, "The Chubby lock service
//! for loosely-coupled distributed systems" (2006), section 2.9.

use super::Check;
use keelfs_fs::{ClusterTime, Command, SessionId};
use keelfs_net::NodeId;
use keelfs_raft::Replica;
use std::time::Duration;

/// The sessions that must exist at the end.
#[derive(Default)]
pub struct Sessions {
    lasting: Vec<SessionId>,
}

/// A client sends a keep-alive every 5 s. One whose `open session` got no response has opened another session.
const SIGNED_WITHIN: Duration = Duration::from_secs(7);

impl Sessions {
    /// All sessions that are kept alive now must survive.
    pub fn last(&mut self, replica: &Replica) {
        let state = replica.state();
        let since = state.cluster_time().0.saturating_sub(SIGNED_WITHIN.as_nanos() as u64);
        let alive = |command| match command {
            Command::EndSession { session, last_seen } => (last_seen.0 >= since).then_some(session),
            _ => None,
        };
        self.lasting = state.due(ClusterTime(u64::MAX)).filter_map(alive).collect();
    }

    /// These sessions must survive, because their clients keep running.
    pub fn last_of(&mut self, sessions: impl Iterator<Item = SessionId>) {
        self.lasting = sessions.collect();
    }

    pub fn are_there(&self, replicas: &[(NodeId, Replica)]) -> Check {
        for (node, replica) in replicas {
            let state = replica.state();
            if let Some(ended) = self.lasting.iter().find(|session| !state.session_exists(**session)) {
                return Err(format!(
                    "sessions: session {} has ended on node {node}, although its client never paused",
                    ended.0
                ));
            }
        }
        Ok(())
    }
}
