//! How often the leader proposes a tick. Each tick is a synced write on every node, so an idle cluster makes few.
//!
//! A cluster is idle while all its sessions belong to idle mounts whose renewals still arrive. Up to
//! [`IDLE_SILENCE_MAX`] may then pass between two ticks, instead of a second. The next tick comes earlier if a file
//! expires soon, because its remaining time is shown as of the last entry. It also comes earlier if a member has just
//! caught up with the log.

use keelfs_base::timing::{IDLE_SILENCE_MAX, TICK_INTERVAL};
use keelfs_fs::{ClusterTime, SessionId, State};
use keelfs_net::NodeId;
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The interval between ticks is at most the remaining time of the next file to expire, divided by this number. So the
/// remaining time that users see is too high by at most a thousandth.
const TICKS_PER_REMAINING_TIME: u32 = 1000;

/// What this node has seen at its periodic checks: which sessions were idle, and which members were up to date.
#[derive(Default)]
pub struct IdleSessions {
    sessions: BTreeMap<SessionId, LastIdle>,
    /// The members that responded and had the whole log at the last check.
    up_to_date: BTreeSet<NodeId>,
    /// The cluster time of the last entry at the moment when a member last caught up.
    caught_up_at: Option<ClusterTime>,
}

/// The last check at which a session was idle.
struct LastIdle {
    at: Instant,
    /// The last renewal of the session before that check.
    renewed: ClusterTime,
}

impl IdleSessions {
    /// Call this at each check. `up_to_date` are the members that respond and have the whole log.
    ///
    /// A follower passes an empty set. So when this node becomes the leader, all members seem to have just caught up,
    /// and it proposes a tick. That is intended: a new leader's cluster time begins to run only with its first
    /// proposal.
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

    /// When the session was last seen idle. `None`: not since its latest renewal, at `renewed`.
    pub fn idle_until(&self, session: SessionId, renewed: ClusterTime) -> Option<Instant> {
        let last = self.sessions.get(&session)?;
        (last.renewed == renewed).then_some(last.at)
    }

    /// How long the log may stay without an entry. `time` is the current cluster time.
    pub fn tick_interval(&self, state: &State, time: ClusterTime) -> Duration {
        let between = |from: ClusterTime, to: ClusterTime| Duration::from_nanos(to.0.saturating_sub(from.0));
        // An idle mount that has not renewed its session for `IDLE_SILENCE_MAX` may have failed, so it is not counted.
        let responsive_and_idle =
            state.sessions_that_may_idle().filter(|(_, renewed)| between(*renewed, time) < IDLE_SILENCE_MAX);
        let is_cluster_idle = responsive_and_idle.count() == state.session_count();

        // A member that has caught up got the last entry late, and so underestimates its age. A new leader that needs
        // this member's estimate of the downtime would lose that time, and files would expire late
        // (`raft::members::downtime`). A fresh tick prevents that.
        let needs_fresh_entry = self.caught_up_at == Some(state.cluster_time());
        if !is_cluster_idle || needs_fresh_entry {
            return TICK_INTERVAL;
        }
        let for_expiry = state.next_expiry().map(|deadline| between(time, deadline) / TICKS_PER_REMAINING_TIME);
        for_expiry.unwrap_or(IDLE_SILENCE_MAX).clamp(TICK_INTERVAL, IDLE_SILENCE_MAX)
    }
}
