//! Each tick is a synced write on every node, so a cluster at rest makes few of them.
//!
//! A cluster is at rest while all its sessions belong to live mounts that hold nothing, and no file expires soon. A new
//! leader then learns from the other nodes how much time has passed since the last entry (`raft::members::downtime`).
//! Only a node that has got that entry without delay knows this. So a tick follows whenever a member has caught up.

use crate::fs::{ClusterTime, SessionId, State};
use crate::net::NodeId;
use crate::timing::{REST_TIME_MAX, TICK_INTERVAL};
use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;
use tokio::time::Instant;

/// The remaining time of a file is shown as of the last entry. So it is too high by at most this part.
const TICKS_PER_REMAINING_TIME: u32 = 1000;

#[derive(Default)]
pub(super) struct Rest {
    /// The last renewal of each session that has held nothing, and when it was last seen to hold nothing.
    rested: BTreeMap<SessionId, (ClusterTime, Instant)>,
    up_to_date: BTreeSet<NodeId>,
    /// A member has caught up while the state had this time.
    caught_up_at: Option<ClusterTime>,
}

impl Rest {
    /// `up_to_date` is empty unless this node leads. So a new leader ticks too, which starts its clock.
    pub fn see(&mut self, root: &State, up_to_date: BTreeSet<NodeId>, now: Instant) {
        self.rested.extend(root.resting_sessions().map(|(session, renewed)| (session, (renewed, now))));
        self.rested.retain(|session, _| root.session_exists(*session));
        if !up_to_date.is_subset(&self.up_to_date) {
            self.caught_up_at = Some(root.cluster_time());
        }
        self.up_to_date = up_to_date;
    }

    /// Until when the mount of this session had no reason to follow up this renewal. `None`: it has not rested since.
    pub fn rested_until(&self, session: SessionId, renewed: ClusterTime) -> Option<Instant> {
        self.rested.get(&session).filter(|(since, _)| *since == renewed).map(|(_, until)| *until)
    }

    /// The longest time without an entry.
    pub fn tick_interval(&self, root: &State, time: ClusterTime) -> Duration {
        let between = |from: ClusterTime, to: ClusterTime| Duration::from_nanos(to.0.saturating_sub(from.0));
        let resting = root.resting_sessions().filter(|(_, renewed)| between(*renewed, time) < REST_TIME_MAX);
        let is_at_rest = root.allows_rest() && resting.count() == root.session_count();
        if !is_at_rest || self.caught_up_at == Some(root.cluster_time()) {
            return TICK_INTERVAL;
        }
        let for_expiry = root.next_expiry().map(|deadline| between(time, deadline) / TICKS_PER_REMAINING_TIME);
        for_expiry.unwrap_or(REST_TIME_MAX).clamp(TICK_INTERVAL, REST_TIME_MAX)
    }
}
