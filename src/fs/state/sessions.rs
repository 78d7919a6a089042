//! The records of sessions, and the deadline at which each session ends if its client stays silent.
//!
//! Each change that can move a deadline must also update the index `session_deadlines`.

use super::State;
use super::delegations::{Delegation, Delegations};
use super::records::Session;
use crate::{ClusterTime, SessionId};
use keelfs_base::limits::SESSION_TTL_NS;

impl State {
    pub(crate) fn deadline_of(&self, id: SessionId, session: &Session) -> ClusterTime {
        ClusterTime(session.last_seen.0.saturating_add(self.lifetime(id).unwrap_or(SESSION_TTL_NS)))
    }

    /// How long a session may be silent, in nanoseconds: the lifetime that it has chosen, or else that of its
    /// delegation. `None` stands for the default, [`SESSION_TTL_NS`].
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
        // The lifetime goes last, because `deadline_of` needs it.
        self.lifetimes.remove(&id);
        Some(session)
    }

    /// Does nothing if the session does not exist.
    pub(crate) fn put_delegation(&mut self, id: SessionId, delegation: Delegation) {
        self.change_delegation(id, |delegations| {
            delegations.active.insert(id, delegation);
        });
    }

    pub(crate) fn end_delegation(&mut self, id: SessionId) {
        self.change_delegation(id, |Delegations { active, shares, .. }| {
            if !active.contains(&id) {
                return;
            }
            active.remove(&id);
            // The shares of this session are scattered over the map, so it is built anew from the other shares.
            let old_shares = std::mem::take(shares);
            let of_others = old_shares.iter().filter(|((_, borrower), _)| *borrower != id);
            shares.extend(of_others.map(|(key, share)| (*key, *share)));
        });
    }

    /// A delegation has its own lifetime, so the deadline is indexed anew.
    fn change_delegation(&mut self, id: SessionId, change: impl FnOnce(&mut Delegations)) {
        let Some(session) = self.sessions.get(&id) else { return };
        self.derived.session_deadlines.remove(&(self.deadline_of(id, session), id));
        change(&mut self.delegations);
        self.derived.session_deadlines.insert((self.deadline_of(id, session), id));
    }

    pub fn has_delegations(&self) -> bool {
        self.delegations.active.len() > 0
    }

    /// This also finds the recently expired sessions of mounts.
    pub fn session_label(&self, session: SessionId) -> Option<&str> {
        let found = self.sessions.get(&session).or_else(|| self.outages.ended.get(&session));
        found.map(|session| &*session.label)
    }
}
