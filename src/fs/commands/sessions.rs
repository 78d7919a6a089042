//! Client sessions.
//!
//! Every request renews its session. The time since the last request is measured in cluster time. Only an `EndSession`
//! of the leader ends an idle session, and apply checks it again: a session whose client has returned in the meantime
//! continues. When a session ends, its locks, its holds on orphans and its ephemeral files are removed.

use crate::state::records::Session;
use crate::state::{Entry, State};
use crate::{ClusterTime, Command, Ino, LossCause, Outcome, Refusal, Reply, Request, Sequence, SessionId};
use keelfs_base::limits::{SESSION_LABEL_BYTES_MAX, SESSION_LIFETIMES_NS, SESSIONS_MAX};

impl State {
    pub fn session_exists(&self, session: SessionId) -> bool {
        self.sessions.contains(&session)
    }

    pub fn session_count(&self) -> usize {
        self.sessions.len()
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

    /// Record that the session is active, and delete replies that its client no longer needs. Returns the updated
    /// session.
    pub(super) fn renew_session(&mut self, entry: &Entry, request: &Request) -> Result<Session, Refusal> {
        let mut session = self.sessions.get(&request.session).ok_or(Refusal::SessionEnded)?.clone();
        if self.renews(request) {
            session.last_seen = entry.now;
        }
        session.first_outstanding = session.first_outstanding.max(request.first_outstanding);
        let deleted = self.delete_replies(request.session, session.first_outstanding);
        session.kept = session.kept.saturating_sub(deleted);
        self.put_session(request.session, session.clone());
        Ok(session)
    }

    /// Delete the replies of a session below a sequence number. Returns their number.
    fn delete_replies(&mut self, id: SessionId, below: Sequence) -> u32 {
        let keys: Vec<_> = self.replies.range((id, Sequence(0))..(id, below)).map(|(key, _)| *key).collect();
        for key in &keys {
            self.replies.remove(key);
        }
        u32::try_from(keys.len()).unwrap_or(u32::MAX)
    }

    /// Keep the result of a request in case it arrives again. Does nothing if the request has ended the session.
    pub(crate) fn keep_reply(&mut self, id: SessionId, sequence: Sequence, outcome: &Outcome) {
        let Some(mut session) = self.sessions.get(&id).cloned() else { return };
        if self.replies.insert((id, sequence), outcome.clone()).is_none() {
            session.kept = session.kept.saturating_add(1);
            self.put_session(id, session);
        }
    }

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
        let session = self.remove_session(entry.session).ok_or(Refusal::SessionEnded)?;
        self.lifetimes.insert(entry.session, ns);
        self.put_session(entry.session, session);
        Ok(Reply::Done)
    }

    pub(super) fn close_session(&mut self, entry: &Entry) -> Outcome {
        self.end_session(entry, entry.session);
        Ok(Reply::Done)
    }

    /// End an idle session, as proposed by the leader, unless it has been active since `last_seen`.
    pub(super) fn end_idle_session(&mut self, entry: &Entry, id: SessionId, last_seen: ClusterTime) -> Outcome {
        let is_idle = |session: &Session| session.last_seen == last_seen && self.deadline_of(id, session) <= entry.now;
        if self.sessions.get(&id).is_some_and(is_idle) {
            self.end_session(entry, id);
        }
        Ok(Reply::Done)
    }

    fn end_session(&mut self, entry: &Entry, id: SessionId) {
        self.delete_replies(id, Sequence(u64::MAX));
        self.replies.remove(&(id, Sequence(u64::MAX)));
        self.revoke_delegation(id, LossCause::SessionEnded);
        self.delegations.queues.remove(&id);
        // Before the ephemeral files, so that the session does not become a holder of the orphans that their removal
        // leaves.
        self.remove_session(id);
        self.locks.end_session(id);
        self.end_ephemerals(entry, id);
        self.release_all_holds(id);
    }

    /// The session ends and expiries that a leader should propose at cluster time `now`. Within each kind, the oldest
    /// first.
    pub fn due(&self, now: ClusterTime) -> impl Iterator<Item = Command> {
        let idle = self.derived.session_deadlines.iter().take_while(move |(deadline, _)| *deadline <= now);
        let expired = self.derived.deadlines.iter().take_while(move |(deadline, _)| *deadline <= now);
        let ends = idle.filter_map(|(_, id)| {
            Some(Command::EndSession { session: *id, last_seen: self.sessions.get(id)?.last_seen })
        });
        let expiries = expired.map(|(deadline, ino)| Command::Expire { ino: *ino, deadline: *deadline });
        let has_recalled = |expiry: &Command| {
            self.conflicts(expiry).iter().any(|conflict| self.is_recalled(conflict.delegation) == Some(true))
        };
        ends.chain(expiries.filter(move |expiry| !has_recalled(expiry)))
    }

    /// The earliest deadline of an expiry, a session or a schedule, if any.
    pub fn next_deadline(&self) -> Option<ClusterTime> {
        let session = self.derived.session_deadlines.get_min().map(|(deadline, _)| *deadline);
        let expiry = self.derived.deadlines.get_min().map(|(deadline, _)| *deadline);
        session
            .into_iter()
            .chain(expiry)
            .chain(self.snapshots.schedules.iter().map(|(_, schedule)| schedule.next))
            .min()
    }
}
