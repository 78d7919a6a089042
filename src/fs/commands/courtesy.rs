//! A holder that is silent beyond its lifetime is *overdue*. It may have queued changes, so the leader lets its session
//! live on while nobody needs anything of it. Whoever does need something waits no longer than without this courtesy.

use crate::state::State;
use crate::{Blocked, COURTESY_FORMAT, Cause, Ino, LockHolder, SessionId};

impl State {
    /// Whether this session has a delegation, and nobody waits for its inodes, its locks or its ephemeral files.
    pub fn deserves_courtesy(&self, session: SessionId) -> bool {
        let Some(delegation) = self.delegations.active.get(&session) else { return false };
        let has_other_waiters = |ino| self.locks.waiting(ino).any(|waiter| waiter.session != session);
        // Others may watch an ephemeral file without a request: it tells them that its client runs.
        let mut ephemerals = self.derived.ephemerals.range((session, Ino(0))..=(session, Ino(u64::MAX)));
        self.format >= COURTESY_FORMAT
            && !delegation.is_awaited()
            && !self.locks.inodes_of(session).any(has_other_waiters)
            && ephemerals.next().is_none()
    }

    pub(crate) fn is_overdue(&self, id: SessionId) -> bool {
        self.sessions.get(&id).is_some_and(|session| self.deadline_of(id, session) <= self.cluster)
    }

    /// The delegation of an overdue session whose lock is in the way of this one. A request that does not wait for the
    /// lock leaves no trace, so it must recall that delegation.
    pub(crate) fn overdue_lock_holder(&self, ino: Ino, wanted: LockHolder) -> Option<Blocked> {
        let holder = self.locks.test(ino, wanted).ok()??.session;
        if self.format < COURTESY_FORMAT || holder == wanted.session || !self.is_overdue(holder) {
            return None;
        }
        self.delegations.blocked(holder, Cause::Inode(ino))
    }
}
