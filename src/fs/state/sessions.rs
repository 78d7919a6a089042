//! The records of sessions, and the deadline at which each session ends if its client stays silent.
//!
//! The deadline is the time at which the session was last seen, plus its lifetime. For example, a session with a
//! lifetime of 30 s that was last seen at the cluster time 100 s has the deadline 130 s.
//!
//! The index `session_deadlines` orders the sessions by deadline. So each change here that can move a deadline removes
//! the old deadline from that index, and inserts the new one.

use super::State;
use super::delegations::{Delegation, Delegations};
use super::records::Session;
use crate::{ClusterTime, SessionId};
use keelfs_base::limits::SESSION_TTL_NS;

impl State {
    /// When a session ends if it stays silent.
    pub(crate) fn deadline_of(&self, id: SessionId, session: &Session) -> ClusterTime {
        ClusterTime(session.last_seen.0.saturating_add(self.lifetime(id).unwrap_or(SESSION_TTL_NS)))
    }

    /// How long a session may be silent, in nanoseconds. A session can choose that lifetime for itself. Otherwise, if
    /// the session has a *delegation* (inodes that are reserved for its write-behind), the lifetime of the delegation
    /// applies. `None` if the session has neither, and so has the default lifetime, [`SESSION_TTL_NS`].
    pub fn lifetime(&self, id: SessionId) -> Option<u64> {
        self.lifetimes.get(&id).copied().or_else(|| Some(self.delegations.active.get(&id)?.lifetime_ns))
    }

    pub(crate) fn put_session(&mut self, id: SessionId, session: Session) {
        let deadline = self.deadline_of(id, &session);
        if let Some(old) = self.sessions.insert(id, session) {
            let old_deadline = self.deadline_of(id, &old);
            if old_deadline == deadline {
                return;
            }
            self.derived.session_deadlines.remove(&(old_deadline, id));
        }
        self.derived.session_deadlines.insert((deadline, id));
    }

    pub(crate) fn remove_session(&mut self, id: SessionId) -> Option<Session> {
        let session = self.sessions.remove(&id)?;
        self.derived.session_deadlines.remove(&(self.deadline_of(id, &session), id));
        // The lifetime goes last, because `deadline_of` has needed it to find the session in the index.
        self.lifetimes.remove(&id);
        Some(session)
    }

    /// Begin or change the delegation of a session. Does nothing if the session does not exist.
    pub(crate) fn put_delegation(&mut self, id: SessionId, delegation: Delegation) {
        self.change_delegation(id, |delegations| {
            delegations.active.insert(id, delegation);
        });
    }

    /// End the delegation of a session, if the session exists and has one.
    pub(crate) fn end_delegation(&mut self, id: SessionId) {
        self.change_delegation(id, |Delegations { active, shares, .. }| {
            if !active.contains(&id) {
                return;
            }
            active.remove(&id);
            // `shares` marks the inodes that each delegation involves, so the shares of this session must go too. The
            // map is ordered by inode, and they are scattered over it. So it is built anew from the other shares.
            let old_shares = std::mem::take(shares);
            let of_others = old_shares.iter().filter(|((_, borrower), _)| *borrower != id);
            shares.extend(of_others.map(|(key, share)| (*key, *share)));
        });
    }

    /// Call `change` if the session exists, and index its deadline anew, because a delegation has its own lifetime.
    fn change_delegation(&mut self, id: SessionId, change: impl FnOnce(&mut Delegations)) {
        let Some(session) = self.sessions.get(&id) else { return };
        self.derived.session_deadlines.remove(&(self.deadline_of(id, session), id));
        change(&mut self.delegations);
        self.derived.session_deadlines.insert((self.deadline_of(id, session), id));
    }

    pub fn has_delegations(&self) -> bool {
        self.delegations.active.len() > 0
    }

    /// The text that a client gave to describe its session. This also finds the recently expired sessions of mounts,
    /// which `outages.ended` keeps so that a waiting call can still get its reply.
    pub fn session_label(&self, session: SessionId) -> Option<&str> {
        let found = self.sessions.get(&session).or_else(|| self.outages.ended.get(&session));
        found.map(|session| &*session.label)
    }
}
