//! How often the leader proposes a tick. Each tick is a synced write on every node, so an idle cluster makes few.
//!
//! A mount is *idle* while its session holds nothing. A cluster is idle while all its sessions belong to live, idle
//! mounts, and no file expires soon. Up to [`IDLE_SILENCE_MAX`] may then pass between two ticks, instead of a second.
//!
//! A new leader of an idle cluster learns from the other nodes how much time has passed since the last entry
//! (`raft::members::downtime`). Only a node that has got that entry without delay knows this. So a tick follows whenever
//! a member has caught up.

use crate::fs::{ClusterTime, SessionId, State};
use crate::net::NodeId;
use crate::timing::{IDLE_SILENCE_MAX, TICK_INTERVAL};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The remaining time of a file is shown as of the last entry. With so many ticks in that time, it is too high by at most
/// a thousandth.
const TICKS_PER_REMAINING_TIME: u32 = 1000;

/// What this node has seen of idle sessions, and of the members that could time an idle period.
#[derive(Default)]
pub struct IdleSessions {
    /// Each existing session that was seen idle.
    sessions: BTreeMap<SessionId, LastIdle>,
    /// The members that had caught up at the last check.
    up_to_date: BTreeSet<NodeId>,
    /// The cluster time of the state when a member last caught up. Until the next entry, a tick is due.
    caught_up_at: Option<ClusterTime>,
}

/// The last check at which a session was idle.
struct LastIdle {
    at: Instant,
    /// The last renewal of the session before that check.
    renewed: ClusterTime,
}

impl IdleSessions {
    /// `up_to_date` is empty unless this node leads. So a new leader ticks too, which starts its clock.
    pub fn observe(&mut self, state: &State, up_to_date: BTreeSet<NodeId>, now: Instant) {
        for (session, renewed) in state.sessions_that_may_idle() {
            self.sessions.insert(session, LastIdle { at: now, renewed });
        }
        self.sessions.retain(|session, _| state.session_exists(*session));

        let has_member_caught_up = !up_to_date.is_subset(&self.up_to_date);
        if has_member_caught_up {
            self.caught_up_at = Some(state.cluster_time());
        }
        self.up_to_date = up_to_date;
    }

    /// When the session was last seen idle. `None`: it has not been idle since the renewal at `renewed`.
    pub fn idle_until(&self, session: SessionId, renewed: ClusterTime) -> Option<Instant> {
        let last = self.sessions.get(&session)?;
        (last.renewed == renewed).then_some(last.at)
    }

    /// How long the log may stay without an entry.
    pub fn tick_interval(&self, state: &State, time: ClusterTime) -> Duration {
        let between = |from: ClusterTime, to: ClusterTime| Duration::from_nanos(to.0.saturating_sub(from.0));
        let live_and_idle =
            state.sessions_that_may_idle().filter(|(_, renewed)| between(*renewed, time) < IDLE_SILENCE_MAX);
        let is_cluster_idle = state.allows_idling() && live_and_idle.count() == state.session_count();
        let has_member_caught_up = self.caught_up_at == Some(state.cluster_time());
        if !is_cluster_idle || has_member_caught_up {
            return TICK_INTERVAL;
        }
        let for_expiry = state.next_expiry().map(|deadline| between(time, deadline) / TICKS_PER_REMAINING_TIME);
        for_expiry.unwrap_or(IDLE_SILENCE_MAX).clamp(TICK_INTERVAL, IDLE_SILENCE_MAX)
    }
}
