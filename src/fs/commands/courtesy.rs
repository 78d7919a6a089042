//! Courtesy: the session of a silent mount lives on while nobody needs what the session holds.
//!
//! A mount that is silent beyond the lifetime of its session is *overdue*. If the session ended, the mount's programs
//! would lose their locks, and the changes that write-behind has queued. So the leader does not end the session at
//! once, but extends it for a limited time: that is the *courtesy*. For example, a machine is cut off for a minute
//! while a program there holds a lock. If no other client asks for the lock, the program just continues. If another
//! client asks, the courtesy is withdrawn, and the session ends. So a client that needs something from an overdue mount
//! waits no longer than it would without courtesy.
//!
//! Other clients may also need a mount's *delegation*: the inodes that are reserved for its write-behind. Such a client
//! *recalls* the delegation, which asks the mount to give the inodes back. That withdraws the courtesy too.
//!
//! Only mounts get courtesy, so the state must tell their sessions from those of other clients. For that, a mount
//! *registers* its session. The state then records whether the courtesy is granted or withdrawn (`outages.courtesies`).
//!
//! Courtesy also lets an idle cluster write fewer log entries: a mount that holds nothing need not renew its session in
//! time ([`State::may_idle`]).

use crate::state::outages::Courtesy;
use crate::state::{Entry, State};
use crate::{Blocked, Cause, ClusterTime, Ino, LockHolder, LogIndex, MountProfile, Outcome, Refusal, Reply, SessionId};
use keelfs_base::limits::MOUNT_PROFILE_BYTES_MAX;

impl State {
    /// Whether the leader should let this session live on while it is overdue: it is the session of a mount, and no
    /// other client needs its delegation, its locks or its ephemeral files.
    pub fn deserves_courtesy(&self, session: SessionId) -> bool {
        if !self.has_courtesy(session) {
            return false;
        }
        let has_other_waiters = |ino| self.locks.waiting(ino).any(|waiter| waiter.session != session);
        // An ephemeral file tells other clients that its owner runs, and they may watch the file without any request.
        // So the file always counts as needed: it must disappear in time.
        let has_ephemerals = || self.derived.ephemerals_of(session).next().is_some();
        let is_needed = self.locks.inodes_of(session).any(has_other_waiters) || has_ephemerals();
        !is_needed
    }

    /// Whether this is the session of a mount, and its courtesy is not withdrawn.
    fn has_courtesy(&self, session: SessionId) -> bool {
        match self.delegations.active.get(&session) {
            // A session with a delegation counts as a mount even if it has not registered, because mounts of earlier
            // releases never register. A client that needs one of its inodes, or tries one of its locks, withdraws the
            // courtesy by recalling the delegation.
            Some(delegation) => self.rules().has_courtesy() && !delegation.is_awaited(),
            None => self.outages.courtesies.get(&session) == Some(&Courtesy::Granted),
        }
    }

    /// Whether a mount may rely on courtesy, and renew this session seldom.
    pub fn may_idle(&self, session: SessionId) -> bool {
        self.deserves_courtesy(session) && !self.holds_anything(session)
    }

    /// Whether the session holds something that forbids idling. An idle mount is overdue most of the time, although it
    /// is alive. So its session must hold none of these:
    ///
    /// * A lock or a delegation. Any client that asked for one of them would end the session.
    /// * An *orphan*, an inode without a name that the mount may have open (`holds_of`). The orphan is not deleted
    ///   until the mount reports that it does not have the orphan open.
    /// * The record of a *fenced* program, whose changes the mount refuses because the program has lost a lock or
    ///   changes. `keelfs status` hides those records while a mount is overdue.
    fn holds_anything(&self, session: SessionId) -> bool {
        // An incident is the record of a program that a mount has either restarted or fenced.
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

    /// Whether the session exists, and has been silent beyond its lifetime.
    pub(crate) fn is_overdue(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| self.deadline_of(id, session) <= self.cluster)
    }

    /// Mark the session of this entry as that of a mount, grant it courtesy, and keep the mount's release and options.
    pub(super) fn register_mount(&mut self, entry: &Entry, profile: &MountProfile) -> Outcome {
        if profile.release.len().saturating_add(profile.options.len()) > MOUNT_PROFILE_BYTES_MAX {
            return Err(Refusal::Invalid);
        }
        self.outages.mounts.insert(entry.session, profile.clone());
        self.outages.courtesies.insert(entry.session, Courtesy::Granted);
        Ok(Reply::Done)
    }

    /// Grant a withdrawn courtesy again, because the mount has renewed its session.
    pub(super) fn restore_courtesy(&mut self, session: SessionId) {
        if self.outages.courtesies.get(&session) == Some(&Courtesy::Withdrawn) {
            self.outages.courtesies.insert(session, Courtesy::Granted);
        }
    }

    /// Withdraw the courtesy of this session if its mount is overdue, so that the leader ends the session.
    pub(super) fn withdraw_courtesy(&mut self, session: SessionId) {
        if self.courtesy_if_overdue(session).is_some() {
            self.outages.courtesies.insert(session, Courtesy::Withdrawn);
        }
    }

    /// The courtesy of an overdue mount. `None` if the session is not that of a mount, or is not overdue.
    pub(super) fn courtesy_if_overdue(&self, session: SessionId) -> Option<Courtesy> {
        self.outages.courtesies.get(&session).copied().filter(|_| self.is_overdue(session))
    }

    /// What to recall if an overdue mount holds a lock that conflicts with `wanted`: the mount's delegation if it has
    /// one, and otherwise its courtesy. After [`State::recall`], the leader ends the mount's session.
    ///
    /// This serves requests that only try or test a lock. They leave no waiter in the state for
    /// [`State::deserves_courtesy`] to see. So without a recall, the leader would never learn that the lock is needed.
    pub(crate) fn overdue_lock_holder(&self, ino: Ino, wanted: LockHolder) -> Option<Blocked> {
        let Ok(Some(LockHolder { session: holder, .. })) = self.locks.test(ino, wanted) else { return None };
        let is_other_session = holder != wanted.session;
        let may_be_recalled = self.rules().has_courtesy() && is_other_session && self.is_overdue(holder);
        if !may_be_recalled {
            return None;
        }

        let cause = Cause::Inode(ino);
        // `Blocked` identifies a delegation by a log index. For a courtesy, that field has the id of the session, which
        // is the index of the entry that has opened the session.
        let courtesy = self.courtesy_if_overdue(holder).map(|_| Blocked { delegation: LogIndex(holder.0), cause });
        // A session with neither a delegation nor a courtesy needs no recall, because the leader ends it anyway.
        self.delegations.blocked(holder, cause).or(courtesy)
    }
}
