//! When the leader may end a session whose deadline has passed.
//!
//! A session has a deadline, which its client renews with each sign of life. The end of a session releases its locks,
//! so a live client must not lose its session.
//!
//! Decision: a session ends only if its client could have renewed it. Without a majority no renewal is committed, while
//! cluster time may continue at a leader that stays. So a session is ended only after entries were committed without a
//! break for [`ALL_RENEWED_TIME`], or for the session's own lifetime if its client has chosen one.
//! Cost: after a break, the locks of a dead mount are held for that much longer.
//!
//! When the session of a mount ends, the mount's programs lose their locks and queued changes. So that session gets
//! *courtesy*: it lives for [`COURTESY_NS`], unless another client needs what it holds. For example, a mount that is cut
//! off for two minutes still has its locks afterwards, if nobody has waited for them. Cost: files that are deleted
//! meanwhile keep their space, so there is no courtesy on full disks.
//!
//! After a downtime of the whole cluster, cluster time jumps forward (`raft::members::downtime`). Sessions survive
//! that: each client then has the full lifetime of a session to return.

use super::commits::Commits;
use super::idle::IdleSessions;
use crate::fs::{COURTESY_NS, ClusterTime, SessionId, State};
use crate::limits::SESSION_TTL_NS;
use crate::timing::{ALL_RENEWED_TIME, IDLE_RENEWAL_INTERVAL, IDLE_SILENCE_MAX};
use std::time::Duration;
use tokio::time::Instant;

/// What the leader knows at one check, to decide about sessions.
pub struct SessionCheck<'a> {
    pub state: &'a State,
    /// The cluster time that a proposal would get now.
    pub time: ClusterTime,
    pub now: Instant,
    pub commits: &'a Commits,
    pub idle: &'a IdleSessions,
    /// Whether the disks of the cluster have space left.
    pub has_space: &'a dyn Fn() -> bool,
}

impl SessionCheck<'_> {
    /// Whether to end a session whose deadline has passed. `renewed` is the time of its last renewal.
    pub fn may_end(&self, session: SessionId, renewed: ClusterTime) -> bool {
        if self.has_courtesy(session, renewed) {
            return self.is_courtesy_over(session, renewed);
        }
        let time_to_renew = self.state.lifetime(session).map_or(ALL_RENEWED_TIME, Duration::from_nanos);
        self.commits.are_steady_for(time_to_renew, self.now)
    }

    fn has_courtesy(&self, session: SessionId, renewed: ClusterTime) -> bool {
        // An idle mount renews seldom. So even on full disks, its lifetime counts from when it stopped being idle.
        let lifetime = Duration::from_nanos(SESSION_TTL_NS);
        let was_just_idle = self.idle.idle_until(session, renewed).is_some_and(|until| self.now < until + lifetime);
        self.state.deserves_courtesy(session) && (was_just_idle || (self.has_space)())
    }

    fn is_courtesy_over(&self, session: SessionId, renewed: ClusterTime) -> bool {
        let own_lifetime_ns = self.state.lifetime(session).unwrap_or(0);
        let courtesy = Duration::from_nanos(own_lifetime_ns.max(COURTESY_NS));
        let silence = Duration::from_nanos(self.time.0.saturating_sub(renewed.0));
        let was_idle = self.idle.idle_until(session, renewed).is_some();
        if !was_idle {
            return silence >= courtesy && self.commits.are_steady_for(courtesy, self.now);
        }
        // An idle mount may have been cut off just before its next renewal, so its courtesy begins only then. And an idle
        // cluster commits so seldom that this looks like a break, so the commits need not have been steady from the start.
        silence >= courtesy + IDLE_RENEWAL_INTERVAL
            && self.commits.are_steady_for(courtesy - IDLE_SILENCE_MAX, self.now)
    }
}
