//! A mount that is silent beyond its lifetime is *overdue*. Its programs would lose their locks and queued changes with
//! its session, so the leader lets the session live on while nobody needs anything of it. Whoever does need something
//! waits no longer than without this courtesy.

use crate::interface::types::IDLE_FORMAT;
use crate::state::outages::Courtesy;
use crate::state::{Entry, State};
use crate::{
    Blocked, COURTESY_FORMAT, Cause, ClusterTime, Ino, LockHolder, LogIndex, MountProfile, Outcome, Refusal, Reply,
    SessionId,
};
use keelfs_base::limits::MOUNT_PROFILE_BYTES_MAX;

impl State {
    /// Whether this is the session of a mount, and nobody waits for its inodes, its locks or its ephemeral files.
    pub fn deserves_courtesy(&self, session: SessionId) -> bool {
        // Mounts of earlier releases do not register, but get courtesy while they have a delegation.
        let is_granted = match self.delegations.active.get(&session) {
            Some(delegation) => self.format >= COURTESY_FORMAT && !delegation.is_awaited(),
            None => self.outages.courtesies.get(&session) == Some(&Courtesy::Granted),
        };
        let has_other_waiters = |ino| self.locks.waiting(ino).any(|waiter| waiter.session != session);
        // Others may watch an ephemeral file without a request: it tells them that its client runs.
        let mut ephemerals = self.derived.ephemerals.range((session, Ino(0))..=(session, Ino(u64::MAX)));
        is_granted && !self.locks.inodes_of(session).any(has_other_waiters) && ephemerals.next().is_none()
    }

    pub fn allows_idling(&self) -> bool {
        self.format >= IDLE_FORMAT
    }

    /// Whether this is the session of a mount that holds nothing. Its mount may then rely on courtesy, and renew seldom.
    pub fn may_idle(&self, session: SessionId) -> bool {
        let mut reports = self.outages.incidents.iter().filter(|(_, incident)| !incident.is_restarted);
        self.allows_idling()
            && self.deserves_courtesy(session)
            && !self.delegations.active.contains(&session)
            && self.locks.inodes_of(session).next().is_none()
            && self.holds_of(session, Ino(0)).next().is_none()
            && !reports.any(|(_, incident)| incident.session == session)
    }

    /// The sessions that may rest, and when each was last renewed.
    pub fn sessions_that_may_idle(&self) -> impl Iterator<Item = (SessionId, ClusterTime)> {
        let resting = self.outages.courtesies.iter().map(|(id, _)| *id).filter(|id| self.may_idle(*id));
        resting.filter_map(|id| Some((id, self.sessions.get(&id)?.last_seen)))
    }

    pub(crate) fn is_overdue(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| self.deadline_of(id, session) <= self.cluster)
    }

    pub(super) fn register_mount(&mut self, entry: &Entry, profile: &MountProfile) -> Outcome {
        if profile.release.len().saturating_add(profile.options.len()) > MOUNT_PROFILE_BYTES_MAX {
            return Err(Refusal::Invalid);
        }
        self.outages.mounts.insert(entry.session, profile.clone());
        self.outages.courtesies.insert(entry.session, Courtesy::Granted);
        Ok(Reply::Done)
    }

    /// The mount of this session was heard.
    pub(super) fn restore_courtesy(&mut self, session: SessionId) {
        if self.outages.courtesies.get(&session) == Some(&Courtesy::Withdrawn) {
            self.outages.courtesies.insert(session, Courtesy::Granted);
        }
    }

    pub(super) fn withdraw_courtesy(&mut self, session: SessionId) {
        if self.courtesy_in_use(session).is_some() {
            self.outages.courtesies.insert(session, Courtesy::Withdrawn);
        }
    }

    /// `None`: this is no session of an overdue mount.
    pub(super) fn courtesy_in_use(&self, session: SessionId) -> Option<Courtesy> {
        self.outages.courtesies.get(&session).copied().filter(|_| self.is_overdue(session))
    }

    /// The overdue mount whose lock is in the way of this one. A request that does not wait for the lock leaves no
    /// trace, so it must recall the mount's delegation, or else its courtesy.
    pub(crate) fn overdue_lock_holder(&self, ino: Ino, wanted: LockHolder) -> Option<Blocked> {
        let holder = self.locks.test(ino, wanted).ok()??.session;
        if self.format < COURTESY_FORMAT || holder == wanted.session || !self.is_overdue(holder) {
            return None;
        }
        let cause = Cause::Inode(ino);
        let of_session = self.courtesy_in_use(holder).map(|_| Blocked { delegation: LogIndex(holder.0), cause });
        self.delegations.blocked(holder, cause).or(of_session)
    }
}

// Released names.
impl State {
    #[doc(hidden)]
    pub fn allows_rest(&self) -> bool {
        self.allows_idling()
    }

    #[doc(hidden)]
    pub fn may_rest(&self, session: SessionId) -> bool {
        self.may_idle(session)
    }

    #[doc(hidden)]
    pub fn resting_sessions(&self) -> impl Iterator<Item = (SessionId, ClusterTime)> {
        self.sessions_that_may_idle()
    }
}
