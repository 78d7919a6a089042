//! Opens, renews and ends sessions, and keeps their replies.
//!
//! A request renews its session. A session that stays silent for its lifetime, in cluster time, is due to end. But it
//! ends only by an `EndSession` that the leader proposes, and each node checks again when it applies that entry. So if
//! a request of the client enters the log first, the session continues.
//!
//! The replies of a mount outlast the expiry of its session. So a call that has waited through an outage still learns
//! whether it was executed.

use crate::state::records::Session;
use crate::state::{Entry, State};
use crate::{ClusterTime, Command, Ino, LossCause, Outcome, Refusal, Reply, Request, Sequence, SessionId};
use keelfs_base::bugs::{self, Bug};
use keelfs_base::limits::{ENDED_SESSIONS_MAX, SESSION_LABEL_BYTES_MAX, SESSION_LIFETIMES_NS, SESSIONS_MAX};

impl State {
    pub fn session_exists(&self, session: SessionId) -> bool {
        self.sessions.contains(&session)
    }

    pub fn session_count(&self) -> usize {
        self.sessions.len()
    }

    pub fn session_labels(&self) -> impl Iterator<Item = &str> {
        self.sessions.iter().map(|(_, session)| &*session.label)
    }

    pub(crate) fn open_session(&mut self, entry: &Entry, label: &str) -> Outcome {
        if label.len() > SESSION_LABEL_BYTES_MAX {
            return Err(Refusal::Invalid);
        }
        if self.sessions.len() >= SESSIONS_MAX {
            return Err(Refusal::TooManySessions);
        }
        let id = SessionId(entry.index.0);
        let session = Session { label: label.into(), last_seen: entry.now, first_outstanding: Sequence(1), kept: 0 };
        self.put_session(id, session);
        Ok(Reply::Session(id))
    }

    /// Also deletes the replies that the client no longer needs. Returns the updated session.
    pub(super) fn renew_session(&mut self, entry: &Entry, request: &Request) -> Result<Session, Refusal> {
        let mut session = self.sessions.get(&request.session).ok_or(Refusal::SessionEnded)?.clone();
        if self.renews(request) {
            session.last_seen = entry.now;
            // The request has come before the end of the session, so a withdrawn courtesy applies again.
            self.restore_courtesy(request.session);
        }
        session.first_outstanding = session.first_outstanding.max(request.first_outstanding);
        let deleted = self.delete_replies(request.session, session.first_outstanding);
        session.kept = session.kept.saturating_sub(deleted);
        self.put_session(request.session, session.clone());
        Ok(session)
    }

    /// Returns the number of deleted replies.
    fn delete_replies(&mut self, id: SessionId, below: Sequence) -> u32 {
        let keys: Vec<_> = self.replies.range((id, Sequence(0))..(id, below)).map(|(key, _)| *key).collect();
        for key in &keys {
            self.replies.remove(key);
        }
        u32::try_from(keys.len()).unwrap_or(u32::MAX)
    }

    /// Does nothing if the request has ended the session.
    pub(crate) fn keep_reply(&mut self, id: SessionId, sequence: Sequence, outcome: &Outcome) {
        let Some(mut session) = self.sessions.get(&id).cloned() else { return };
        let is_new = self.replies.insert((id, sequence), outcome.clone()).is_none();
        if is_new {
            session.kept = session.kept.saturating_add(1);
            self.put_session(id, session);
        }
    }

    /// The result of this request, if it has been executed, and its session lasts.
    pub fn kept_reply(&self, request: &Request) -> Option<&Outcome> {
        // `Queued` commands have numbers of their own. `Bug::NoDedup` is a deliberate bug that the tests must find.
        let is_queued = matches!(request.command, Command::Queued(_));
        if is_queued || !self.session_exists(request.session) || bugs::is_enabled(Bug::NoDedup) {
            return None;
        }
        self.replies.get(&(request.session, request.sequence))
    }

    /// The session is renewed already, as by any request.
    pub(super) fn keep_alive(&mut self, entry: &Entry, closed: &[Ino]) -> Outcome {
        for ino in closed {
            self.release_hold(entry.session, *ino);
        }
        Ok(Reply::Done)
    }

    pub(super) fn set_lifetime(&mut self, entry: &Entry, ns: u64) -> Outcome {
        if !SESSION_LIFETIMES_NS.contains(&ns) {
            return Err(Refusal::Invalid);
        }
        // The index of deadlines depends on the lifetime, so the session leaves it while it has the old one.
        let session = self.remove_session(entry.session).ok_or(Refusal::SessionEnded)?;
        self.lifetimes.insert(entry.session, ns);
        self.put_session(entry.session, session);
        Ok(Reply::Done)
    }

    pub(super) fn close_session(&mut self, entry: &Entry) -> Outcome {
        self.delete_all_replies(entry.session);
        self.end_session(entry, entry.session);
        Ok(Reply::Done)
    }

    pub(super) fn expire_session(&mut self, entry: &Entry, id: SessionId, last_seen: ClusterTime) -> Outcome {
        let is_due = |session: &Session| session.last_seen == last_seen && self.deadline_of(id, session) <= entry.now;
        let Some(session) = self.sessions.get(&id).cloned().filter(is_due) else { return Ok(Reply::Done) };

        let is_mount = self.outages.courtesies.contains(&id);
        if is_mount {
            self.keep_ended_session(id, session);
        } else {
            self.delete_all_replies(id);
        }
        self.end_session(entry, id);
        Ok(Reply::Done)
    }

    fn keep_ended_session(&mut self, id: SessionId, session: Session) {
        let ended = &mut self.outages.ended;
        ended.insert(id, session);
        let oldest = ended.iter().min_by_key(|(_, session)| session.last_seen).map(|(id, _)| *id);
        if ended.len() > ENDED_SESSIONS_MAX
            && let Some(oldest) = oldest
        {
            ended.remove(&oldest);
            self.delete_all_replies(oldest);
        }
    }

    /// The result of a request whose session, `ended`, has expired but still has its replies.
    pub(super) fn outcome_after_end(&self, ended: &Session, request: &Request) -> Outcome {
        // A missing reply proves nothing for `Queued`, whose replies are never kept, nor below `first_outstanding`.
        let is_queued = matches!(request.command, Command::Queued(_));
        if is_queued || request.sequence < ended.first_outstanding {
            return Err(Refusal::SessionEnded);
        }
        if request.command.delivery().ends_with_session {
            return Err(Refusal::SessionEndedBefore);
        }
        let kept = self.replies.get(&(request.session, request.sequence));
        kept.cloned().unwrap_or(Err(Refusal::SessionEndedBefore))
    }

    fn delete_all_replies(&mut self, id: SessionId) {
        // `delete_replies` excludes its bound, so a reply with the highest sequence number is removed separately.
        self.delete_replies(id, Sequence(u64::MAX));
        self.replies.remove(&(id, Sequence(u64::MAX)));
    }

    fn end_session(&mut self, entry: &Entry, id: SessionId) {
        self.outages.courtesies.remove(&id);
        self.outages.mounts.remove(&id);
        self.remove_fenced_programs(id);

        self.revoke_delegation(id, LossCause::SessionEnded);
        self.delegations.queues.remove(&id);

        // The session is removed before its ephemeral files, so that it does not become their keeper.
        self.remove_session(id);
        self.locks.end_session(id);
        self.end_ephemerals(entry, id);
        self.release_all_holds(id);
    }

    /// The session ends and expiries that a leader should propose at cluster time `now`. Within each kind, the oldest
    /// first.
    pub fn due(&self, now: ClusterTime) -> impl Iterator<Item = Command> {
        let overdue = self.derived.session_deadlines.iter().take_while(move |(deadline, _)| *deadline <= now);
        let ends = overdue.filter_map(|(_, id)| {
            Some(Command::EndSession { session: *id, last_seen: self.sessions.get(id)?.last_seen })
        });
        ends.chain(self.due_expiries(now))
    }

    pub fn next_expiry(&self) -> Option<ClusterTime> {
        self.derived.deadlines.get_min().map(|(deadline, _)| *deadline)
    }

    /// The earliest time at which an inode expires, a session ends, or a schedule takes a snapshot, if any.
    pub fn next_deadline(&self) -> Option<ClusterTime> {
        let session = self.derived.session_deadlines.get_min().map(|(deadline, _)| *deadline);
        let schedules = self.snapshots.schedules.iter().map(|(_, schedule)| schedule.next);
        session.into_iter().chain(self.next_expiry()).chain(schedules).min()
    }
}
