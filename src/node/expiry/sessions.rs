//! When the leader may end a session whose deadline has passed.
//!
//! The session's deadline is its last renewal plus its *lifetime*: [`SESSION_TTL_NS`], unless the session has a
//! lifetime of its own, chosen by its client or set by its delegation.
//!
//! Decision: the end of a session releases its locks, so a session ends only if its client could have renewed it. The
//! leader therefore also requires steady [`Commits`]. Cost: after a break, the locks of a dead mount are held for that
//! much longer.
//!
//! When the session of a mount ends, the mount's programs lose their locks and queued changes. So that session gets
//! courtesy: it lives for [`COURTESY_NS`], unless another client needs what it holds.
//!
//! An idle mount renews its session only once in [`IDLE_RENEWAL_INTERVAL`]. That is longer than the default lifetime,
//! so between two renewals the deadline passes, and only the courtesy keeps the session.

use super::commits::Commits;
use super::idle::IdleSessions;
use keelfs_base::limits::SESSION_TTL_NS;
use keelfs_base::timing::{ALL_RENEWED_TIME, IDLE_RENEWAL_INTERVAL, IDLE_SILENCE_MAX};
use keelfs_fs::{COURTESY_NS, ClusterTime, SessionId, State};
use std::time::Duration;
use tokio::time::Instant;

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

    /// Whether this is the session of a mount that nobody waits for, and the disks allow courtesy.
    fn has_courtesy(&self, session: SessionId, renewed: ClusterTime) -> bool {
        // Courtesy costs disk space: a deleted file keeps its space until every mount has reported that it does not use
        // the file, and a silent mount reports nothing. So on full disks, a mount gets no courtesy.
        //
        // The exception is an idle mount, which is often past its deadline although it lives. When the mount stops
        // being idle, the exception lasts for one more lifetime, in which the mount can renew its session.
        let lifetime = Duration::from_nanos(SESSION_TTL_NS);
        let last_seen_idle = self.idle.idle_until(session, renewed);
        let was_just_idle = last_seen_idle.is_some_and(|seen_at| self.now < seen_at + lifetime);
        self.state.deserves_courtesy(session) && (was_just_idle || (self.has_space)())
    }

    /// Whether the mount has been silent for the whole courtesy, and steady commits would have let it renew meanwhile.
    fn is_courtesy_over(&self, session: SessionId, renewed: ClusterTime) -> bool {
        let courtesy_ns = self.state.lifetime(session).map_or(COURTESY_NS, |own_ns| own_ns.max(COURTESY_NS));
        let courtesy = Duration::from_nanos(courtesy_ns);
        let silence = Duration::from_nanos(self.time.0.saturating_sub(renewed.0));
        let was_idle_since_renewal = self.idle.idle_until(session, renewed).is_some();
        if !was_idle_since_renewal {
            return silence >= courtesy && self.commits.are_steady_for(courtesy, self.now);
        }

        // An idle mount may have been cut off just before its next renewal was due. Its courtesy begins only then.
        let silence_needed = courtesy + IDLE_RENEWAL_INTERVAL;
        // While all mounts are idle, the cluster seldom commits. That looks like a break, although renewals are
        // possible. Once this mount has been silent for `IDLE_SILENCE_MAX`, the leader proposes an entry each second
        // again. The steady commits may begin only then, so that time is deducted.
        let steady_time_needed = courtesy - IDLE_SILENCE_MAX;
        silence >= silence_needed && self.commits.are_steady_for(steady_time_needed, self.now)
    }
}
