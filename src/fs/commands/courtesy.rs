//! *Courtesy*: the session of a silent mount lives on while nobody needs what the session holds.
//!
//! A mount that is silent beyond the lifetime of its session is *overdue*. If the session ended, the mount's programs
//! would lose their locks and their queued changes. So the leader extends the session for a limited time. If another
//! client asks for one of the locks, or recalls the mount's delegation, the courtesy is withdrawn, and the session
//! ends. So a client waits no longer than it would without courtesy.
//!
//! Only mounts get courtesy. For that, a mount *registers* its session.
//!
//! Courtesy also lets an idle cluster write fewer log entries: a mount that holds nothing need not renew its session in
//! time ([`State::may_idle`]).

use crate::state::outages::Courtesy;
use crate::state::{Entry, State};
use crate::{Blocked, Cause, ClusterTime, Ino, LockHolder, LogIndex, MountProfile, Outcome, Refusal, Reply, SessionId};
use keelfs_base::limits::MOUNT_PROFILE_BYTES_MAX;

impl State {
    /// Whether the leader should let this session live on while it is overdue.
    pub fn deserves_courtesy(&self, session: SessionId) -> bool {
        if !self.has_courtesy(session) {
            return false;
        }
        let has_other_waiters = |ino| self.locks.waiting(ino).any(|waiter| waiter.session != session);
        // An ephemeral file tells other clients that its owner runs, and they may watch it without any request. So it
        // always counts as needed.
        let has_ephemerals = || self.derived.ephemerals_of(session).next().is_some();
        let is_needed = self.locks.inodes_of(session).any(has_other_waiters) || has_ephemerals();
        !is_needed
    }

    fn has_courtesy(&self, session: SessionId) -> bool {
        match self.delegations.active.get(&session) {
            // A borrower counts as a mount even if it has not registered, because mounts of earlier releases never
            // register.
            Some(delegation) => self.rules().has_courtesy() && !delegation.is_awaited(),
            None => self.outages.courtesies.get(&session) == Some(&Courtesy::Granted),
        }
    }

    /// Whether a mount may rely on courtesy, and renew this session seldom.
    pub fn may_idle(&self, session: SessionId) -> bool {
        self.deserves_courtesy(session) && !self.holds_anything(session)
    }

    /// An idle mount is overdue most of the time, although it is alive. So its session must have none of these:
    ///
    /// * A lock or a delegation. Any client that asked for one of them would end the session.
    /// * An orphan, which is not deleted until the mount reports that it does not have the orphan open.
    /// * The record of a fenced program, which `keelfs status` hides while the mount is overdue.
    fn holds_anything(&self, session: SessionId) -> bool {
        let mut fenced = self.outages.incidents.iter().filter(|(_, incident)| !incident.is_restarted);
        self.delegations.active.contains(&session)
            || self.locks.inodes_of(session).next().is_some()
            || self.holds_of(session).next().is_some()
            || fenced.any(|(_, incident)| incident.session == session)
    }

    /// The sessions that [may idle](State::may_idle), and when each was last renewed.
    pub fn sessions_that_may_idle(&self) -> impl Iterator<Item = (SessionId, ClusterTime)> {
        let mounts = self.outages.courtesies.iter().map(|(id, _)| *id);
        mounts.filter(|id| self.may_idle(*id)).filter_map(|id| Some((id, self.sessions.get(&id)?.last_seen)))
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

    pub(super) fn restore_courtesy(&mut self, session: SessionId) {
        if self.outages.courtesies.get(&session) == Some(&Courtesy::Withdrawn) {
            self.outages.courtesies.insert(session, Courtesy::Granted);
        }
    }

    /// Does nothing unless the mount is overdue.
    pub(super) fn withdraw_courtesy(&mut self, session: SessionId) {
        if self.courtesy_if_overdue(session).is_some() {
            self.outages.courtesies.insert(session, Courtesy::Withdrawn);
        }
    }

    /// `None` if the session is not that of a mount, or is not overdue.
    pub(super) fn courtesy_if_overdue(&self, session: SessionId) -> Option<Courtesy> {
        self.outages.courtesies.get(&session).copied().filter(|_| self.is_overdue(session))
    }

    /// What to recall if an overdue mount holds a lock that conflicts with `wanted`: its delegation, or else its
    /// courtesy.
    ///
    /// A request that only tries or tests a lock leaves no waiter for [`State::deserves_courtesy`] to see. So without a
    /// recall, the leader would never learn that the lock is needed.
    pub(crate) fn overdue_lock_holder(&self, ino: Ino, wanted: LockHolder) -> Option<Blocked> {
        let Ok(Some(LockHolder { session: holder, .. })) = self.locks.test(ino, wanted) else { return None };
        let is_other_session = holder != wanted.session;
        let may_be_recalled = self.rules().has_courtesy() && is_other_session && self.is_overdue(holder);
        if !may_be_recalled {
            return None;
        }

        let cause = Cause::Inode(ino);
        // A courtesy is identified by the id of its session.
        let courtesy = self.courtesy_if_overdue(holder).map(|_| Blocked { delegation: LogIndex(holder.0), cause });
        // A session with neither a delegation nor a courtesy needs no recall, because the leader ends it anyway.
        self.delegations.blocked(holder, cause).or(courtesy)
    }
}
